import { expect, test } from "vitest";

import type { Protection, SiteGuest } from "../src/api/model";
import { time } from "../src/logic/format";
import { powerActions } from "../src/logic/guest";
import { isProtected, worst } from "../src/logic/protection";
import { actionsFor, changedSettings, epochOf, pointChoices, siteForm } from "../src/logic/sites";

const guest = (values: Partial<SiteGuest>): SiteGuest => ({ vmid: 100, type: "qemu", node: "n1", role: "owner", state: "ok", problems: [], ...values });

test.each<[Partial<SiteGuest>, string[]]>([
  [{ role: "standby", points: [1] }, ["rehearse", "takeover", "points"]],
  [{ sending: 1 }, ["protect", "unprotect"]],
  [{ conflict: 1 }, ["resign", "protect"]],
  [{ waiting: 1 }, ["takeover", "protect"]],
  [{ role: "unknown" }, []],
])("a guest with %j offers %j", (values, actions) => {
  expect(actionsFor(guest(values), () => true, true)).toEqual(actions);
});

test("each action needs all of its privileges", () => {
  expect(actionsFor(guest({ role: "standby", points: [1] }), (privilege) => privilege !== "VM.PowerMgmt", true)).toEqual(["points"]);
  expect(actionsFor(guest({ sending: 1 }), (privilege) => privilege !== "VM.Backup", true)).toEqual([]);
  expect(actionsFor(guest({ sending: 1 }), () => true, false)).toEqual([]);
});

test("a standby cannot be started", () => {
  expect(powerActions({ status: "stopped", lock: "standby" })).toEqual([]);
});

test("only changed settings are sent, and emptied ones are reset", () => {
  const before = { ...siteForm(), keep: "keep-last=2", bwlimit: "100", "target-storage": "thin" };
  expect(changedSettings(before, before)).toEqual({});
  expect(changedSettings({ ...before, keep: " ", bwlimit: "", "target-bridge": " vmbr1" }, before)).toEqual({ delete: ["keep"], bwlimit: 0, "target-bridge": "vmbr1" });
});

test("a time is read in the zone in which points are shown", () => {
  expect(epochOf(time(1_900_000_000))).toBe("1900000000");
  expect(time(Number(epochOf("2030-12-31 18:00")))).toBe("2030-12-31 18:00:59");
  expect(["yesterday", "2030-02-30 10:00", "2030-12-31"].map(epochOf)).toEqual([undefined, undefined, undefined]);
});

test("the latest state comes first, then the newest point", () => {
  expect(pointChoices([9, 10]).map(([value]) => value)).toEqual(["", "10", "9"]);
});

test.each([
  ["error", "error", false],
  ["ok", "ok", true],
  ["none", "ok", false],
])("a guest with local backups whose standby is '%s' counts as '%s'", (state, expected, protects) => {
  const answers = { failover: { state: "none" }, backup: { state: "ok", "local-only": 1 }, site: { state } } as Protection;
  expect([worst(answers), isProtected(answers)]).toEqual([expected, protects]);
});
