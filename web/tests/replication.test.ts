import { describe, expect, it } from "vitest";
import { stateOf } from "../src/logic/replication";

describe("a replication job's state", () => {
  it.each([
    [{}, "ok"],
    [{ pid: 7 }, "running"],
    [{ pid: 7, overdue: 1, error: "overdue" }, "overdue"],
    [{ overdue: 1, error: "overdue" }, "overdue"],
    [{ overdue: 1, error: "no space", fail_count: 2 }, "failed"],
  ])("with %o is %s", (status, state) => {
    expect(stateOf({}, { last_sync: 1, next_sync: 2, fail_count: 0, ...status })).toBe(state);
  });
});
