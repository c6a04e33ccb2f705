import { describe, expect, it } from "vitest";

import type { FenceOption, HaEntry } from "../src/api/model";
import { connectionChanges, deviceChanges, mainOptions, readOptions } from "../src/logic/fenceDevice";
import { byUrgency, describeRule, explain, resourceChanges, resourceForm, ruleErrors, ruleForm, ruleParameters, statusParts } from "../src/logic/ha";

describe("the HA status", () => {
  it("explains a state with its time left, and says each thing once", () => {
    expect(explain({})).toBe("");
    expect(explain({ reason: "waiting for the lock of n3", time_left: 41 })).toBe("waiting for the lock of n3 (41 s left)");
    expect(explain({ reason: "no watchdog", unavailable: "no watchdog", warnings: ["frozen"] })).toBe("no watchdog; frozen");
  });

  it("takes the LRM's state and watchdog from its status text", () => {
    expect(statusParts("n1 (idle, watchdog standby, Tue Dec  1 09:05:09 2026)").slice(0, 2)).toEqual(["idle", "watchdog standby"]);
    expect(statusParts("n1 (unable to read lrm status)")).toEqual(["unable to read lrm status"]);
  });

  it("lists resources in trouble first, and the others by VMID", () => {
    const states = { "vm:1000": "started", "vm:200": "stopped", "vm:300": "migrate", "ct:400": "error" };
    const entries = Object.entries(states).map(([sid, state]): HaEntry => ({ id: sid, type: "service", node: "n1", status: "", sid, state }));
    expect(byUrgency(entries).map((entry) => entry.sid)).toEqual(["ct:400", "vm:300", "vm:200", "vm:1000"]);
  });
});

describe("the forms of HA", () => {
  it("sends only the changed values of a resource", () => {
    const before = resourceForm({ request_state: "stopped", comment: "old" });
    expect(resourceChanges(before, before)).toEqual({});
    expect(resourceChanges({ ...before, failback: false, comment: "" }, before)).toEqual({ failback: false, delete: "comment" });
    const exempt = { ...before, "auto-rebalance": false };
    expect(resourceChanges(exempt, before)).toEqual({ "auto-rebalance": false });
    expect(resourceChanges(before, exempt)).toEqual({ delete: "auto-rebalance" });
  });

  it("keeps the priorities of a rule, and deletes the switches that are off", () => {
    const stored = { rule: "near", type: "node-affinity", resources: "vm:100,ct:101", nodes: "n2,n1:2" } as const;
    expect(ruleParameters(ruleForm(stored), false)).toEqual({ ...stored, delete: "strict,affinity,disable,comment" });
    expect(describeRule({ ...stored, strict: 1 })).toBe("Only on n1 (priority 2), n2");
    const negative = { ...stored, affinity: "negative", strict: 1 };
    expect(ruleParameters(ruleForm(negative), true)).toMatchObject({ affinity: "negative", nodes: expect.not.stringContaining(":") as string });
    expect(describeRule({ ...negative, nodes: "n1,n2" })).toBe("Never on n1, n2");
  });

  it("sends no keys of the other rule type", () => {
    const form = { ...ruleForm({ rule: "apart", resources: "vm:100", nodes: "n1", strict: 1 }), kind: "negative" as const };
    expect(ruleParameters(form, true)).toEqual({ rule: "apart", type: "resource-affinity", affinity: "negative", resources: "vm:100" });
    expect(ruleErrors({ errors: { resources: ["a", "b"], nodes: "a" } })).toEqual(["a", "b"]);
  });
});

describe("the form of a fence device", () => {
  it("shows the usual and required options, but not those of a single node", () => {
    const required = { action: 1, plug: 1, region: 1, cipher: 0, password: 0, ip: 0 };
    const options = Object.entries(required).map(([name, value]) => ({ name, required: value }) as FenceOption);
    expect(mainOptions(options).map((option) => option.name)).toEqual(["ip", "password", "region"]);
  });

  it("keeps a stored secret, and never sends one as an ordinary option", () => {
    const before = readOptions(["ip=10.0.0.5", "filter=a=b"]);
    expect(deviceChanges({ ...before, password: "" }, before, ["password"])).toEqual({ options: [], secrets: [], deleted: [] });
    expect(deviceChanges({ ip: " 10.0.0.6", filter: "", password: " pw" }, before, ["password"])).toEqual({
      options: ["ip=10.0.0.6"],
      secrets: ["password= pw"],
      deleted: ["filter"],
    });
  });

  it("writes only changed connections, with their other options", () => {
    const stored = ["n1", "n2", "n3"].map((node, index) => ({ node, options: ["delay=2", `plug=${index}`] }));
    expect(connectionChanges([{ node: "n1", plug: "0" }, { node: "n2", plug: "7" }], stored)).toEqual({
      connect: [{ node: "n2", options: ["delay=2", "plug=7"] }],
      disconnect: ["n3"],
    });
  });
});
