/* The firewall's forms, and rules in words. */

import type { Answer } from "../api/model";
import type { ResultOf } from "../api/operations";
import { choice, field, option, phrase, single, subKey, type Choices, type Config, type Field, type Form, type Setting, type Values } from "./settings";
import { integer, type Check } from "./validation";

export type Level = "cluster" | "node" | "guest" | "vnet";
type Suggestions = NonNullable<Field["suggestions"]>;

const ACTIONS: Choices = [["ACCEPT", "Accept"], ["DROP", "Drop"], ["REJECT", "Reject"]];
const FORWARD_ACTIONS = ACTIONS.slice(0, 2);
const LOG_LEVELS: Choices = [["nolog", "No log"], ...["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"].map((level) => [level, level] as const)];
const PROTOCOLS = ["tcp", "udp", "icmp", "ipv6-icmp", "gre", "esp", "sctp"].map((value) => ({ value }));
const DIRECTIONS: Choices = [["in", "Incoming"], ["out", "Outgoing"], ["forward", "Routed by the node"], ["group", "Apply a security group"]];
const VNET_DIRECTIONS: Choices = [["forward", "From or to a guest"], ["group", "Apply a security group"]];

export interface RuleChoices {
  level: Level;
  isInGroup: boolean;
  groups: readonly string[];
  macros: Choices;
  /** Aliases and IP sets. */
  references: Suggestions;
}

export const NEW_RULE: Config = { type: "in", action: "ACCEPT", enable: "1" };

export function ruleForm({ level, isInGroup, groups, macros, references }: RuleChoices): Form {
  const isGroup = (values: Values): boolean => values["Direction"] === "group";
  const when = (values: Values): boolean => !isGroup(values);
  const isIcmp = (values: Values): boolean => /icmp/i.test(values["Protocol"] ?? "");
  const hasPorts = (values: Values): boolean => when(values) && !isIcmp(values);
  const directions = (level === "vnet" ? VNET_DIRECTIONS : DIRECTIONS).filter(([type]) => !(type === "forward" && level === "guest") && !(type === "group" && isInGroup));
  const addresses = { when, placeholder: "Any", suggestions: references };
  const action = (isOfGroup: boolean): ReturnType<typeof option> => ({
    ...option("action"),
    read: (rule) => ((rule["type"] === "group") === isOfGroup ? (rule["action"] ?? "") : ""),
  });
  const fields = [
    choice("Direction", directions, option("type")),
    choice("Action", [["", "Choose"], ...(level === "vnet" ? FORWARD_ACTIONS : ACTIONS)], action(false), { when, isRequired: true }),
    choice("Security group", [["", "Choose"], ...groups.map((name) => [name, name] as const)], action(true), { when: isGroup, isRequired: true }),
    field("Source", "text", option("source"), { ...addresses, hint: "An address, network, range, alias or +set." }),
    field("Destination", "text", option("dest"), addresses),
    choice("Macro", [["", "None"], ...macros], option("macro"), { when }),
    field("Protocol", "text", option("proto"), { when, placeholder: "Any", suggestions: PROTOCOLS }),
    field("Destination ports", "text", option("dport"), { when: hasPorts, placeholder: "Any", hint: "Such as 80,443 or 8000:8099." }),
    field("ICMP type", "text", option("icmp-type"), { when: (values) => when(values) && isIcmp(values), placeholder: "Any" }),
    field("Comment", "text", option("comment")),
    field("Enabled", "switch", option("enable")),
    field("Source ports", "text", option("sport"), { when: hasPorts, placeholder: "Any", isAdvanced: true }),
    !isInGroup && level !== "vnet" && field("Interface", "text", option("iface"), { placeholder: level === "guest" ? "All, or net0" : "All", isAdvanced: true }),
    choice("Log", LOG_LEVELS, option("log", "nolog"), { when, isAdvanced: true }),
  ];
  return { title: "rule", fields: fields.filter((one) => one !== false) };
}

/** The values after a form: those of hidden fields are gone, since they no longer apply. */
export function valuesAfter(form: Form, before: Config, values: Values): Record<string, string> {
  const after: Record<string, string> = { ...before };
  const shown = form.fields.filter((one) => one.when?.(values) ?? true);
  // An ICMP rule of the older form has its type in `dport`: only a change of what is shown hides a value
  const wasShown = (one: Field): boolean => one.when?.(Object.fromEntries(form.fields.map((each) => [each.label, each.read(before)]))) ?? true;
  for (const one of form.fields) if (!shown.includes(one) && wasShown(one)) after[one.key] = "";
  for (const one of shown) one.write(after, (values[one.label] ?? "").trim());
  return Object.fromEntries(form.fields.map(({ key }) => [key, after[key] ?? ""]));
}

/** The parameters that turn `before` into `after`. */
export function difference(before: Config, after: Config): Record<string, string> {
  const changed = Object.entries(after).filter(([key, value]) => value !== (before[key] ?? ""));
  const removed = changed.filter(([, value]) => value === "").map(([key]) => key);
  return { ...Object.fromEntries(changed.filter(([, value]) => value !== "")), ...(removed.length > 0 && { delete: removed.join(",") }) };
}

/** Whether a guest's traffic is filtered by its present rules. */
export function guestFiltering(status: ResultOf<"GET", "/nodes/{node}/firewall/status">): Answer {
  if (!status.enabled) return { state: "none", text: "off for the whole datacenter" };
  if (!status.filtering) return { state: "none", text: "off for this guest or its network interfaces" };
  const error = status.error ?? status.problems.find(({ severity }) => severity === "error")?.message;
  if (error !== undefined) return { state: "error", text: `faulty: ${error}` };
  if (!status.running) return { state: "error", text: "on, but pve-firewall does not run on its node" };
  return status.pending || status["rolled-back"] ? { state: "warning", text: "on, but the newest rules are not loaded" } : { state: "ok", text: "on" };
}

/** What a rule matches besides its addresses. */
export function describeService(rule: Config): string {
  if (rule["type"] === "group") return rule["iface"] ? `on ${rule["iface"]}` : "–";
  const { macro, proto, dport, sport, iface, log = "nolog" } = rule;
  const service = [macro, proto, dport, rule["icmp-type"]].filter(Boolean).join(" ");
  return phrase(service || "Any", sport && `from port ${sport}`, iface && `on ${iface}`, log !== "nolog" && "logged");
}

const name =
  (most: number): Check =>
  (text) =>
    /^[a-z][\w-]+$/i.test(text) && text.length <= most ? undefined : `A letter, then letters, digits, hyphens and underscores: 2 to ${most} in all.`;
const COMMENT = field("Comment", "text", option("comment"));

export const GROUP_FORM: Form = { title: "security group", fields: [field("Name", "text", option("group"), { isRequired: true, check: name(18) }), COMMENT] };
export const IP_SET_FORM: Form = { title: "IP set", fields: [field("Name", "text", option("name"), { isRequired: true, check: name(64) }), COMMENT] };
export const ALIAS_FORM: Form = {
  title: "alias",
  fields: [field("Name", "text", option("name"), { isRequired: true, check: name(64) }), field("Address or network", "text", option("cidr"), { isRequired: true }), COMMENT],
};

/** The address of an existing entry cannot change. */
export function entryForm(isNew: boolean): Form {
  const address = field("Address, network or alias", "text", option("cidr"), { isRequired: true });
  return { title: "entry", fields: [...(isNew ? [address] : []), COMMENT, field("Exception", "switch", option("nomatch", "0"), { hint: "Leave it out of a larger network of the set." })] };
}

const limitKey = (part: string, fallback: string): ReturnType<typeof subKey> => subKey("log_ratelimit", part, fallback, "enable");
const IS_LIMITED = field("Limit the log", "switch", limitKey("enable", "1"));
const RATE = field("Rate", "text", limitKey("rate", "1/second"), {
  hint: "Packets that each rule logs.",
  check: (text) => (/^[1-9]\d{0,8}\/(second|minute|hour|day)$/.test(text) ? undefined : "A number per second, minute, hour or day, such as 10/minute."),
});
const BURST = field("Burst", "number", limitKey("burst", "5"), { hint: "Packets that are logged before the rate applies.", check: integer(0, 2 ** 31 - 1) });
const LOG_RATE_LIMIT: Setting = {
  label: "Log rate limit",
  keys: ["log_ratelimit"],
  describe: (config) => (IS_LIMITED.read(config) === "1" ? `${RATE.read(config).replace("/", " per ")} for each rule, after a burst of ${BURST.read(config)}` : "No limit"),
  form: () => ({ title: "Log rate limit", fields: [IS_LIMITED, RATE, BURST] }),
};

export function optionSettings(level: Level): Setting[] {
  const toggle = (label: string, key: string, fallback: string, hint?: string): Setting => single(field(label, "switch", option(key, fallback), { hint }));
  const pick = (label: string, choices: Choices, key: string, fallback: string): Setting => single(choice(label, choices, option(key, fallback)));
  const number = (label: string, key: string, fallback: string, least: number): Setting => single(field(label, "number", option(key, fallback), { check: integer(least, 2 ** 31 - 1) }));
  const policies = [pick("Incoming policy", ACTIONS, "policy_in", "DROP"), pick("Outgoing policy", ACTIONS, "policy_out", "ACCEPT")];
  const logs = [pick("Log of the incoming policy", LOG_LEVELS, "log_level_in", "nolog"), pick("Log of the outgoing policy", LOG_LEVELS, "log_level_out", "nolog")];
  if (level === "cluster") {
    return [
      toggle("Firewall", "enable", "0", "Without it nothing is filtered, neither nodes nor guests."),
      ...policies,
      pick("Policy for routed traffic", FORWARD_ACTIONS, "policy_forward", "ACCEPT"),
      LOG_RATE_LIMIT,
    ];
  }
  if (level === "vnet") {
    return [
      toggle("Firewall", "enable", "0", "It also needs the datacenter's firewall."),
      pick("Policy", FORWARD_ACTIONS, "policy_forward", "ACCEPT"),
      pick("Log of the policy", LOG_LEVELS, "log_level_forward", "nolog"),
    ];
  }
  if (level === "node") {
    return [
      toggle("Firewall", "enable", "1", "For this node's own traffic. Its guests have their own switches."),
      ...logs,
      pick("Log of the policy for routed traffic", LOG_LEVELS, "log_level_forward", "nolog"),
      toggle("IPv6 neighbour discovery", "ndp", "1"),
      toggle("Drop broadcast sources", "nosmurfs", "1"),
      toggle("Drop invalid TCP flags", "tcpflags", "0"),
      toggle("SYN flood protection", "protection_synflood", "0"),
      number("Most tracked connections", "nf_conntrack_max", "262144", 32_768),
    ];
  }
  return [
    toggle("Firewall", "enable", "0", "It applies to the network interfaces that have Firewall set."),
    ...policies,
    toggle("DHCP", "dhcp", "1"),
    toggle("IPv6 neighbour discovery", "ndp", "1"),
    toggle("Router advertisements", "radv", "0", "Let the guest announce itself as an IPv6 router."),
    toggle("MAC filter", "macfilter", "1", "Drop frames with another source than the interface's MAC address."),
    toggle("IP filter", "ipfilter", "0", "Only the addresses of the IP set ipfilter-netN, and a container's static ones, may send."),
    ...logs,
  ];
}
