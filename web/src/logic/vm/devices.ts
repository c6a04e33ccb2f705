/* The devices in a VM's config: their kinds, slots, names and descriptions. */

import { bytes } from "../format";
import { isTrue, labelOf, phrase, rest, subKeys, withSubKey, type Choices, type Config } from "../settings";

const KINDS = {
  disk: "Disk",
  cdrom: "CD/DVD drive",
  cloudinit: "Cloud-init drive",
  efi: "EFI disk",
  tpm: "TPM",
  nic: "Network card",
  serial: "Serial port",
  usb: "USB device",
  pci: "PCI device",
  virtiofs: "Shared directory",
  rng: "Random number generator",
  audio: "Sound card",
  watchdog: "Watchdog",
  unused: "Unused disk",
} as const;
export type DeviceKind = keyof typeof KINDS;

const BY_PREFIX: Readonly<Record<string, DeviceKind>> = {
  efidisk: "efi",
  tpmstate: "tpm",
  net: "nic",
  serial: "serial",
  usb: "usb",
  hostpci: "pci",
  virtiofs: "virtiofs",
  rng: "rng",
  audio: "audio",
  watchdog: "watchdog",
  unused: "unused",
};
const SLOTS: Readonly<Record<string, number>> = { ide: 4, sata: 6, scsi: 31, virtio: 16, net: 32, serial: 4, usb: 14, hostpci: 16, efidisk: 1, tpmstate: 1, unused: 256 };

export const BUSES: Choices = [
  ["scsi", "SCSI"],
  ["virtio", "VirtIO Block"],
  ["sata", "SATA"],
  ["ide", "IDE"],
];
export const NIC_MODELS: Choices = [
  ["virtio", "VirtIO"],
  ["e1000", "Intel E1000"],
  ["e1000e", "Intel E1000E"],
  ["rtl8139", "Realtek RTL8139"],
  ["vmxnet3", "VMware vmxnet3"],
];
const ANY_NIC_MODEL = /^(virtio|e1000.*|i8255.*|ne2k_.*|pcnet|rtl8139|vmxnet3)$/;

export function prefixOf(key: string): string {
  return key.replace(/\d+$/, "");
}

/** Undefined for an option that is no device. */
export function deviceKind(key: string, value: string): DeviceKind | undefined {
  if (!/^(ide|sata|scsi|virtio)\d+$/.test(key)) return Object.hasOwn(BY_PREFIX, prefixOf(key)) ? BY_PREFIX[prefixOf(key)] : undefined;
  if (/[:/](vm-\d+-)?cloudinit(\.\w+)?$/.test(volumeOf(value))) return "cloudinit";
  return subKeys(value)["media"] === "cdrom" ? "cdrom" : "disk";
}

/** The keys of the config's devices, sorted by kind and slot. */
export function deviceKeys(config: Config): string[] {
  const rank = (key: string): number => Object.keys(KINDS).indexOf(deviceKind(key, config[key] ?? "") ?? "");
  return Object.keys(config)
    .filter((key) => rank(key) >= 0)
    .sort((one, other) => rank(one) - rank(other) || one.localeCompare(other, "en", { numeric: true }));
}

export function deviceLabel(key: string, value: string): string {
  const kind = deviceKind(key, value);
  return kind ? `${KINDS[kind]} (${key})` : key;
}

/** The first slot that `taken` does not have. It must include devices whose removal is still pending. */
export function freeSlot(prefix: string, taken: Config): string | undefined {
  // Other tools expect the first CD drive at ide2
  const numbers = prefix === "ide" ? [2, 0, 1, 3] : Array.from({ length: SLOTS[prefix] ?? 0 }, (_, number) => number);
  return numbers.map((number) => `${prefix}${number}`).find((key) => !(key in taken));
}

export function volumeOf(drive: string | undefined): string {
  const values = subKeys(drive, "file");
  return values["file"] ?? values["volume"] ?? "";
}

/** Whether the slot holds the same device in both configs. A disk is identified by its volume. */
export function isSameDevice(key: string, one: Config, other: Config): boolean {
  const [before, after] = [one[key], other[key]];
  if (before === undefined || after === undefined) return false;
  const kind = deviceKind(key, before) ?? "";
  return kind === deviceKind(key, after) && (!["disk", "efi", "tpm", "unused"].includes(kind) || volumeOf(before) === volumeOf(after));
}

/** Undefined for a path of the node and an empty drive. */
export function storageOf(drive: string | undefined): string | undefined {
  return /^([A-Za-z][\w.-]*):/.exec(volumeOf(drive))?.[1];
}

/** The CD drive with another medium ("": none). Size and format belonged to the old one. */
export function withMedium(drive: string, volid: string): string {
  const bare = ["size", "format", "volume"].reduce((text, name) => withSubKey(text, name, ""), drive);
  return withSubKey(bare, "file", volid || "none", "file");
}

export function diskSize(drive: string | undefined): number | undefined {
  const match = /^(\d+(?:\.\d+)?)([KMGT]?)$/.exec(subKeys(drive)["size"] ?? "");
  return match ? Number(match[1]) * 1024 ** ["", "K", "M", "G", "T"].indexOf(match[2] ?? "") : undefined;
}

/** Split a NIC, which may be written `virtio=MAC`, `virtio` or `model=virtio,macaddr=MAC`. */
export function parseNic(text: string | undefined): { model: string; mac: string; others: string } {
  const values = subKeys(text, "model");
  const model = values["model"] ?? Object.keys(values).find((name) => ANY_NIC_MODEL.test(name)) ?? "virtio";
  const others = ["model", "macaddr", model].reduce((left, name) => withSubKey(left, name, "", "model"), text ?? "");
  return { model, mac: values[model] ?? values["macaddr"] ?? "", others };
}

export function printNic({ model, mac, others }: ReturnType<typeof parseNic>): string {
  return [mac ? `${model}=${mac}` : model, others].filter(Boolean).join(",");
}

export function describeDevice(key: string, value: string): string {
  const kind = deviceKind(key, value);
  if (kind === "nic") return describeNic(value);
  if (kind === "serial") return value === "socket" ? "For the console" : value;
  if (kind === "usb" || kind === "pci") {
    const values = subKeys(value, "host");
    return phrase(values["mapping"] ? `Mapping ${values["mapping"]}` : values["host"], ...rest(values, "mapping", "host"));
  }
  return kind && ["disk", "cdrom", "cloudinit", "efi", "tpm", "unused"].includes(kind) ? describeDrive(value) : value;
}

function describeDrive(text: string): string {
  const values = subKeys(text, "file");
  const volume = volumeOf(text);
  const size = diskSize(text);
  return phrase(
    volume === "none" ? "No medium" : volume === "cdrom" ? "The node's drive" : volume,
    size !== undefined && bytes(size),
    values["version"] && `version ${values["version"].replace("v", "")}`,
    isTrue(values["pre-enrolled-keys"]) && "Secure Boot keys",
    values["discard"] === "on" && "discard",
    isTrue(values["ssd"]) && "SSD",
    isTrue(values["iothread"]) && "I/O thread",
    isTrue(values["ro"]) && "read-only",
    values["backup"] !== undefined && !isTrue(values["backup"]) && "no backup",
    ...rest(values, "file", "volume", "size", "media", "format", "efitype", "version", "pre-enrolled-keys", "discard", "ssd", "iothread", "ro", "backup"),
  );
}

function describeNic(text: string): string {
  const { model, mac, others } = parseNic(text);
  const values = subKeys(others);
  return phrase(
    values["bridge"] ? `Bridge ${values["bridge"]}` : "NAT",
    values["tag"] && `VLAN ${values["tag"]}`,
    labelOf(NIC_MODELS, model),
    mac,
    isTrue(values["firewall"]) && "firewall",
    isTrue(values["link_down"]) && "disconnected",
    values["rate"] && `at most ${values["rate"]} MB/s`,
    ...rest(values, "bridge", "tag", "firewall", "link_down", "rate"),
  );
}
