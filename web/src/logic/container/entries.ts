/* The numbered entries of a container's config: volumes, network interfaces and devices of the node. */

import { bytes } from "../format";
import { isTrue, phrase, rest, subKeys, type Config } from "../settings";
import { diskSize, prefixOf, volumeOf } from "../vm/devices";

const KINDS = {
  rootfs: { label: "Root disk", slots: 0 },
  mp: { label: "Mount point", slots: 256 },
  net: { label: "Network interface", slots: 32 },
  dev: { label: "Device", slots: 256 },
  unused: { label: "Unused disk", slots: 256 },
} as const;
export type EntryKind = keyof typeof KINDS;

/** Undefined for an option that is no entry. */
export function entryKind(key: string): EntryKind | undefined {
  return /^(rootfs|(mp|net|dev|unused)\d+)$/.test(key) ? (prefixOf(key) as EntryKind) : undefined;
}

/** Sorted by kind and slot. */
export function entryKeys(config: Config): string[] {
  const rank = (key: string): number => Object.keys(KINDS).indexOf(entryKind(key) ?? "");
  return Object.keys(config)
    .filter((key) => rank(key) >= 0)
    .sort((one, other) => rank(one) - rank(other) || one.localeCompare(other, "en", { numeric: true }));
}

export function entryLabel(key: string): string {
  const kind = entryKind(key);
  return kind === undefined ? key : kind === "rootfs" ? KINDS.rootfs.label : `${KINDS[kind].label} (${key})`;
}

/** The first slot that `taken` does not have. It must include entries whose removal is still pending. */
export function freeEntry(kind: EntryKind, taken: Config): string | undefined {
  return Array.from({ length: KINDS[kind].slots }, (_, number) => `${kind}${number}`).find((key) => !(key in taken));
}

/** Whether the slot holds the same entry in both configs. A disk is identified by its volume. */
export function isSameEntry(key: string, one: Config, other: Config): boolean {
  if (one[key] === undefined || other[key] === undefined) return false;
  return ["net", "dev"].includes(entryKind(key) ?? "") || volumeOf(one[key]) === volumeOf(other[key]);
}

/** Whether the entry mounts a directory or block device of the node, rather than a storage's volume. */
export function isOfNode(value: string): boolean {
  return volumeOf(value).startsWith("/");
}

export function describeEntry(key: string, value: string): string {
  const kind = entryKind(key);
  if (kind === "net") return describeInterface(subKeys(value));
  if (kind === "dev") {
    const values = subKeys(value, "path");
    return phrase(values["path"], isTrue(values["deny-write"]) && "read-only", ...rest(values, "path", "deny-write"));
  }
  const values = subKeys(value, "volume");
  const size = diskSize(value);
  return phrase(
    values["mp"] ? `${values["mp"]} from ${volumeOf(value)}` : volumeOf(value),
    size !== undefined && size > 0 && bytes(size),
    isTrue(values["ro"]) && "read-only",
    kind === "mp" && (isOfNode(value) || !isTrue(values["backup"] ?? "1")) && "not in backups",
    ...rest(values, "volume", "mp", "size", "ro", "backup"),
  );
}

function describeInterface(values: Readonly<Record<string, string>>): string {
  const { name = "", bridge, tag, ip, gw, ip6, gw6, hwaddr } = values;
  const address = (text: string | undefined, gateway: string | undefined, dhcp: string): string | undefined =>
    text === "dhcp" ? dhcp : text === "auto" ? "SLAAC" : text === "manual" || !text ? undefined : `${text}${gateway ? ` via ${gateway}` : ""}`;
  return phrase(
    bridge ? `${name} on ${bridge}` : `${name} without a bridge`,
    tag && `VLAN ${tag}`,
    address(ip, gw, "DHCP"),
    address(ip6, gw6, "DHCPv6"),
    hwaddr,
    isTrue(values["firewall"]) && "firewall",
    isTrue(values["link_down"]) && "disconnected",
    ...rest(values, "name", "bridge", "tag", "ip", "gw", "ip6", "gw6", "hwaddr", "firewall", "link_down", "type"),
  );
}
