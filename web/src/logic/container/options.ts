/* The lines of a container's Options tab. */

import { choice, field, isTrue, option, phrase, rest, single, subKey, subKeys, type Config, type PendingConfig, type Setting } from "../settings";
import { integer } from "../validation";
import { checkName, STARTUP } from "../vm/options";
import { resourceSettings } from "./resources";

/** Shown elsewhere on the page, or kept by the program. They get a line only while a change is pending. */
const INTERNAL = /^(description|digest|lock|parent|snaptime|tags|template)$/;
const OTHER_LABELS: Partial<Record<string, string>> = { arch: "Architecture", env: "Environment", hookscript: "Hook script", ostype: "Distribution" };
const FEATURES = [
  ["nesting", "Nesting", "Recent versions of systemd need it, and so do containers inside this one."],
  ["keyctl", "Kernel keyring", "Docker needs it in an unprivileged container."],
  ["fuse", "FUSE", "It can hang snapshots and backups, which freeze the container."],
] as const;

const DNS: Setting = {
  label: "DNS",
  keys: ["nameserver", "searchdomain"],
  describe: ({ nameserver, searchdomain }) => phrase(nameserver && `Servers ${nameserver}`, searchdomain && `search ${searchdomain}`) || "The node's",
  form: () => ({
    title: "DNS",
    note: "Separate several with spaces.",
    fields: [field("Servers", "text", option("nameserver"), { placeholder: "The node's" }), field("Search domains", "text", option("searchdomain"), { placeholder: "The node's" })],
  }),
};

const PRIVILEGES: Setting = {
  label: "Privileges",
  keys: ["unprivileged"],
  describe: (config) => (isTrue(config["unprivileged"]) ? "Unprivileged" : "Privileged: its root is the node's root"),
};

function features(isRoot: boolean): Setting {
  const editable = (config: Config): (typeof FEATURES)[number][] => FEATURES.filter(([name]) => isRoot || (name === "nesting" && isTrue(config["unprivileged"])));
  return {
    label: "Features",
    keys: ["features"],
    describe: (config) => {
      const values = subKeys(config["features"]);
      return phrase(...FEATURES.map(([name, label]) => isTrue(values[name]) && label), ...rest(values, ...FEATURES.map(([name]) => name))) || "None";
    },
    form: (config) => ({ title: "Features", fields: editable(config).map(([name, label, hint]) => field(label, "switch", subKey("features", name, "0"), { hint })) }),
  };
}

/** The usual options, then each one that is set but has no form on any tab. */
export function optionSettings({ current, next, pending }: PendingConfig, isRoot: boolean): Setting[] {
  const taken = { ...current, ...next };
  const known = [
    single(field("Host name", "text", option("hostname"), { check: checkName, hint: "The container gets it at its next start." })),
    DNS,
    single(field("Start at boot", "switch", option("onboot", "0"), { hint: "Start the container when its node boots." })),
    STARTUP,
    PRIVILEGES,
    features(isRoot),
    single(field("Protection", "switch", option("protection", "0"), { hint: "Refuse to remove the container and its disks." })),
    single(field("Time zone", "text", option("timezone"), { placeholder: "The template's", hint: "A zone such as Europe/Vienna, or host." })),
    single(choice("Console mode", [["tty", "Login on a terminal"], ["console", "/dev/console"], ["shell", "Root shell without a login"]], option("cmode", "tty"))),
    single(field("Terminals", "number", option("tty", "2"), { check: integer(0, 6) })),
    single(field("Entry point", "text", option("entrypoint"), { placeholder: "/sbin/init" })),
  ];
  const covered = new Set([...known, ...resourceSettings(taken)].flatMap((setting) => setting.keys));
  const others = Object.keys(taken).filter((key) => !covered.has(key) && (!INTERNAL.test(key) || pending.has(key)));
  return [...known, ...others.sort().map((key): Setting => ({ label: OTHER_LABELS[key] ?? key, keys: [key], describe: (config) => config[key]?.replaceAll("\0", " ") }))];
}
