/* The lines of a VM's Cloud-init tab. */

import { field, option, phrase, single, subKey, subKeys, type Config, type Field, type Setting } from "../settings";
import { cidr, isIPv4, isIPv6 } from "../validation";

export const CLOUD_INIT_KEY = /^(ci(custom|password|type|upgrade|user)|ipconfig\d+|nameserver|searchdomain|sshkeys)$/;

// The API returns a mask instead of the password: the field starts empty, and empty keeps the stored one
const PASSWORD: Setting = {
  ...single(field("Password", "password", { ...option("cipassword"), read: () => "" }, { hint: "Empty keeps the current password. SSH keys are safer." })),
  describe: (config) => (config["cipassword"] ? "Set" : "None"),
};

const SSH_KEYS = field(
  "SSH keys",
  "lines",
  {
    key: "sshkeys",
    read: (config) => decoded(config["sshkeys"] ?? "").trim(),
    write: (draft, text) => {
      draft["sshkeys"] = encodeURIComponent(text);
    },
  },
  { hint: "Public keys, one on each line.", check: (text) => (/PRIVATE KEY|^PuTTY-User-Key-File/.test(text) ? "This is a private key. Paste the public one, such as id_ed25519.pub." : undefined) },
);

export function cloudInitSettings(taken: Config): Setting[] {
  const numbers = new Set(Object.keys(taken).flatMap((key) => /^(?:net|ipconfig)(\d+)$/.exec(key)?.[1] ?? []));
  return [
    single(field("User", "text", option("ciuser"), { placeholder: "The image's default" })),
    PASSWORD,
    single(SSH_KEYS, describeKeys),
    ...[...numbers].sort((one, other) => Number(one) - Number(other)).map(addressSetting),
    single(field("DNS servers", "text", option("nameserver"), { placeholder: "The node's", hint: "Addresses, separated by spaces." })),
    single(field("DNS search domains", "text", option("searchdomain"), { placeholder: "The node's" })),
    single(field("Upgrade packages", "switch", option("ciupgrade", "1"), { hint: "At the guest's first start." })),
    ...("cicustom" in taken ? [single(field("Snippets", "text", option("cicustom"), { hint: "Such as user=local:snippets/user.yaml. They replace the generated data." }))] : []),
    ...("citype" in taken ? [single(field("Data format", "text", option("citype"), { placeholder: "Default", hint: "nocloud or configdrive2." }))] : []),
  ];
}

function addressSetting(number: string): Setting {
  const key = `ipconfig${number}`;
  const label = `IP addresses (net${number})`;
  const family = (version: string, suffix: string, words: string[], example: string, isAddress: (text: string) => boolean): Field[] => {
    const address = subKey(key, `ip${suffix}`);
    const gateway = subKey(key, `gw${suffix}`);
    const isStatic = (text = ""): boolean => text.trim() !== "" && !words.includes(text.trim());
    const hint = `${words.join(", ")}, or an address such as ${example}.`;
    const write: Field["write"] = (draft, text) => {
      address.write(draft, text);
      if (!isStatic(text)) gateway.write(draft, ""); // the server refuses a gateway without a static address
    };
    return [
      field(version, "text", { ...address, write }, { hint, check: (text) => (!isStatic(text) || (isAddress(text.split("/")[0] ?? "") && !cidr(text)) ? undefined : `Enter ${hint}`) }),
      field(`${version} gateway`, "text", gateway, { when: (values) => isStatic(values[version]), check: (text) => (isAddress(text) ? undefined : `Not an ${version} address.`) }),
    ];
  };
  return {
    label,
    keys: [key],
    describe: (config) => {
      const { ip, gw, ip6, gw6 } = subKeys(config[key]);
      const named: Partial<Record<string, string>> = { dhcp: "DHCPv6", auto: "SLAAC" };
      return phrase(ip === "dhcp" ? "DHCP" : ip, gw && `gateway ${gw}`, ip6 && (named[ip6] ?? ip6), gw6 && `gateway ${gw6}`) || "Not configured";
    },
    form: () => ({ title: label, fields: [...family("IPv4", "", ["dhcp"], "192.0.2.10/24", isIPv4), ...family("IPv6", "6", ["dhcp", "auto"], "2001:db8::10/64", isIPv6)] }),
  };
}

/** Each key by its comment, else by its type. */
function describeKeys(text: string): string {
  const lines = text.split("\n").map((line) => line.trim()).filter((line) => line !== "" && !line.startsWith("#"));
  return lines.map((line) => / AAAA\S+\s+(.+)/.exec(line)?.[1] ?? line.split(" ")[0]).join(", ") || "None";
}

function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text; // edited in the file, and not encoded
  }
}
