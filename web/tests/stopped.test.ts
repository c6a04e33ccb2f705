import { expect, test } from "vitest";

import type { Resource } from "../src/api/model";
import { withStoppedGuests } from "../src/api/stopped";

const guest = (vmid: number, status: string): Resource => ({ id: `qemu/${vmid}`, type: "qemu", vmid, status });
const pool: Resource = { id: "/pool/a", type: "pool" };
const node: Resource = { id: "node/n1", type: "node" };

test("only the stopped guests of the earlier list are kept, in the server's order", () => {
  const earlier = [guest(100, "stopped"), guest(101, "running"), guest(102, "running"), guest(1000, "stopped"), node];
  const fresh = [pool, guest(101, "paused"), node];
  expect(withStoppedGuests(fresh, earlier)).toEqual([pool, earlier[0], fresh[1], earlier[3], node]);
});
