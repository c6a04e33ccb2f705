import { describe, expect, it } from "vitest";

import { describeService, difference, NEW_RULE, ruleForm, valuesAfter } from "../src/logic/firewall";
import { formFaults, initialValues, type Config } from "../src/logic/settings";

const FORM = ruleForm({ level: "cluster", isInGroup: false, groups: ["web"], macros: [], references: [] });
const SSH = { type: "in", action: "ACCEPT", enable: "1", proto: "tcp", dport: "22", source: "+admins", log: "info" };

function sent(rule: Config, typed: Record<string, string>): Record<string, string> {
  return difference(rule, valuesAfter(FORM, rule, { ...initialValues(FORM, rule), ...typed }));
}

describe("a rule's form", () => {
  it("enables a new rule, which the API would not", () => {
    expect(difference({}, valuesAfter(FORM, NEW_RULE, initialValues(FORM, NEW_RULE)))).toEqual({ type: "in", action: "ACCEPT", enable: "1" });
  });

  it("sends only what was changed", () => {
    expect(sent(SSH, {})).toEqual({});
    expect(sent(SSH, { Source: " ", Enabled: "0", Log: "nolog" })).toEqual({ enable: "0", delete: "source,log" });
  });

  it("drops the fields that it has hidden", () => {
    expect(sent(SSH, { Protocol: "icmp" })).toEqual({ proto: "icmp", delete: "dport" });
    expect(sent(SSH, { Direction: "group", "Security group": "web" })).toEqual({ type: "group", action: "web", delete: "source,proto,dport,log" });
  });

  it("does not widen an older ICMP rule, which has its type as the port", () => {
    expect(sent({ ...SSH, proto: "icmp", dport: "echo-request" }, { Comment: "ping" })).toEqual({ comment: "ping" });
  });

  it("does not take a group's name for an action", () => {
    const rule = { type: "group", action: "web", enable: "1" };
    expect(formFaults(FORM, rule, { ...initialValues(FORM, rule), Direction: "in" })).toEqual({ Action: "This is required." });
  });
});

it("describes what a rule matches", () => {
  expect(describeService({ ...SSH, iface: "vmbr0" })).toBe("tcp 22, on vmbr0, logged");
  expect(describeService({ type: "out", action: "DROP" })).toBe("Any");
});
