/* The forms that add and edit a VM's devices. */

import { formatOn } from "../guest";
import { choice, field, input, NEW, STORAGE_TYPE, subKey, type Binding, type Choices, type Config, type Field, type Form, type Former, type Values } from "../settings";
import { integer, positive } from "../validation";
import { BUSES, describeDevice, deviceKeys, deviceKind, deviceLabel, freeSlot, NIC_MODELS, parseNic, prefixOf, printNic, volumeOf, withMedium } from "./devices";

/** A pebibyte: more than any storage here can allocate. */
export const MAX_DISK_GIB = 1_048_576;

const CACHES: Choices = [
  ["", "Default"],
  ["none", "None"],
  ["directsync", "Direct sync"],
  ["writethrough", "Write through"],
  ["writeback", "Write back"],
  ["unsafe", "Unsafe (ignores flushes)"],
];
const STORAGE = field("Storage", "storage", input(), { isRequired: true });
const FORMAT = choice("Format", [["qcow2", "qcow2 (allows snapshots)"], ["raw", "raw"]], input("qcow2"), { when: (values) => hasFormats(values) });

/** A device that can be added. */
export interface Addable {
  title: string;
  /** An option and value of this kind, to check the user's privileges with. */
  sample: readonly [key: string, value: string];
  /** It allocates a volume, which can take a while. */
  allocates?: boolean;
  /** `taken`: the current and the pending config together. */
  form: (taken: Config) => Form;
  isPresent?: (taken: Config) => boolean;
}

export const CLOUD_INIT_DRIVE: Addable = {
  title: "Cloud-init drive",
  sample: ["ide0", "storage:cloudinit"],
  allocates: true,
  isPresent: (taken) => deviceKeys(taken).some((key) => deviceKind(key, taken[key] ?? "") === "cloudinit"),
  form: (taken) => ({
    title: "Add cloud-init drive",
    // Many cloud kernels have no driver for IDE or SATA
    fields: [STORAGE, busField(taken["scsihw"]?.startsWith("virtio") ? "scsi" : "ide", true)],
    create: (values) => ({ key: freeSlot(values["Bus"] ?? "", taken), value: `${values["Storage"] ?? ""}:cloudinit` }),
  }),
};

export const ADDABLE: readonly Addable[] = [
  {
    title: "Disk",
    sample: ["scsi0", ""],
    allocates: true,
    form: (taken) => ({
      title: "Add disk",
      fields: [STORAGE, field("Size (GiB)", "number", input("32"), { isRequired: true, check: positive(MAX_DISK_GIB) }), busField(usualBus(taken)), FORMAT, ...diskFields(NEW)],
      create: (values) => ({ key: freeSlot(values["Bus"] ?? "", taken), value: newVolume(values, values["Size (GiB)"]?.trim()) }),
    }),
  },
  {
    title: "CD/DVD drive",
    sample: ["ide2", "none,media=cdrom"],
    form: (taken) => ({
      title: "Add CD/DVD drive",
      fields: [mediumField(NEW), busField("ide", true)],
      create: (values) => ({ key: freeSlot(values["Bus"] ?? "", taken), value: "none,media=cdrom" }),
    }),
  },
  { title: "Network card", sample: ["net0", ""], form: (taken) => newDevice("network card", "net", taken, "virtio", nicFields(NEW)) },
  {
    title: "EFI disk",
    sample: ["efidisk0", ""],
    allocates: true,
    isPresent: (taken) => "efidisk0" in taken,
    form: (taken) => ({
      title: "Add EFI disk",
      note: `It stores the UEFI settings and boot entries.${taken["bios"] === "ovmf" ? "" : " It is only used once the firmware is UEFI."}`,
      fields: [STORAGE, FORMAT, field("Enroll the Secure Boot keys", "switch", subKey(NEW, "pre-enrolled-keys", "0"), { initial: "1" })],
      create: (values) => ({ key: freeSlot("efidisk", taken), value: `${newVolume(values)},efitype=4m` }),
    }),
  },
  {
    title: "TPM",
    sample: ["tpmstate0", ""],
    allocates: true,
    isPresent: (taken) => "tpmstate0" in taken,
    form: (taken) => ({
      title: "Add TPM",
      fields: [STORAGE, FORMAT, choice("Version", [["v2.0", "2.0"], ["v1.2", "1.2"]], subKey(NEW, "version"), { initial: "v2.0" })],
      create: (values) => ({ key: freeSlot("tpmstate", taken), value: newVolume(values) }),
    }),
  },
  CLOUD_INIT_DRIVE,
  {
    title: "Serial port",
    sample: ["serial0", "socket"],
    form: (taken) => ({ ...newDevice("serial port", "serial", taken, "socket", []), note: "The console can connect to this port if the guest runs a login on it." }),
  },
  { title: "USB device", sample: ["usb0", ""], form: (taken) => newDevice("USB device", "usb", taken, "", usbFields(NEW, true)) },
  { title: "PCI device", sample: ["hostpci0", ""], form: (taken) => newDevice("PCI device", "hostpci", taken, "", pciFields(NEW, true)) },
];

/** The form for an existing device; undefined if it has no settings. */
export function deviceForm(key: string, value: string): Form | undefined {
  const isMapped = value.includes("mapping=");
  const fields: Partial<Record<string, Field[]>> = {
    disk: diskFields(key),
    cdrom: [mediumField(key)],
    nic: nicFields(key),
    usb: usbFields(key, isMapped),
    pci: pciFields(key, isMapped),
  };
  const own = fields[deviceKind(key, value) ?? ""];
  return own && { title: deviceLabel(key, value), fields: own };
}

/** A disk with a `former` place is sent without options, so that the server restores them. */
export function attachForm(unused: string, taken: Config, former?: Former): Form {
  const volume = volumeOf(taken[unused]);
  const slotOn = (bus: string): string | undefined => (former && prefixOf(former.key) === bus && !(former.key in taken) ? former.key : freeSlot(bus, taken));
  return {
    title: `Attach ${unused}`,
    note: former ? `It gets back the options that it had as ${former.key}: ${describeDevice(former.key, `${volume},${former.options}`)}` : volume,
    fields: former ? [busField(prefixOf(former.key))] : [busField(usualBus(taken)), ...diskFields(NEW)],
    create: (values) => ({ key: slotOn(values["Bus"] ?? ""), value: volume }),
  };
}

function newDevice(noun: string, prefix: string, taken: Config, value: string, fields: Field[]): Form {
  return { title: `Add ${noun}`, fields, create: () => ({ key: freeSlot(prefix, taken), value }) };
}

function hasFormats(values: Values): boolean {
  return formatOn(values[STORAGE_TYPE]) !== "";
}

/** EFI and TPM volumes ignore the size. */
function newVolume(values: Values, size = "1"): string {
  return `${values["Storage"] ?? ""}:${size}${hasFormats(values) ? `,format=${values["Format"] ?? ""}` : ""}`;
}

/** The best bus on which the VM has a disk: the guest has a driver for it. */
function usualBus(config: Config): string {
  const used = deviceKeys(config).filter((key) => deviceKind(key, config[key] ?? "") === "disk").map(prefixOf);
  return BUSES.find(([bus]) => used.includes(bus))?.[0] ?? "scsi";
}

function busField(initial: string, isCdrom = false): Field {
  return choice("Bus", BUSES.filter(([bus]) => !isCdrom || bus !== "virtio"), input(initial));
}

function diskFields(key: string): Field[] {
  const onBus = (...buses: string[]) => (values: Values) => buses.includes(values["Bus"] ?? prefixOf(key));
  const discard = subKey(key, "discard");
  const limit = (label: string, name: string, check: Field["check"]): Field => field(label, "number", subKey(key, name), { isAdvanced: true, placeholder: "Unlimited", check });
  return [
    field("Discard", "switch", { ...discard, write: (draft, value) => discard.write(draft, value === "1" ? "on" : "") }, { initial: "1", hint: "Space that the guest frees returns to the storage." }),
    field("Show as SSD", "switch", subKey(key, "ssd", "0"), { when: onBus("scsi", "sata", "ide") }),
    field("I/O thread", "switch", subKey(key, "iothread", "0"), { when: onBus("scsi", "virtio"), hint: "On SCSI it needs the controller VirtIO SCSI single." }),
    limit("Read limit (MiB/s)", "mbps_rd", positive(1e6)),
    limit("Write limit (MiB/s)", "mbps_wr", positive(1e6)),
    limit("Read limit (IOPS)", "iops_rd", integer(1, 1e8)),
    limit("Write limit (IOPS)", "iops_wr", integer(1, 1e8)),
    choice("Cache", CACHES, subKey(key, "cache"), { isAdvanced: true }),
    field("Read-only", "switch", subKey(key, "ro", "0"), { isAdvanced: true, when: onBus("scsi", "virtio") }),
  ];
}

function mediumField(key: string): Field {
  return field("ISO image", "iso", {
    key,
    read: (config) => volumeOf(config[key]).replace(/^none$/, ""),
    write: (draft, volid) => {
      draft[key] = withMedium(draft[key] ?? "", volid);
    },
  });
}

function nicFields(key: string): Field[] {
  const part = (name: "model" | "mac"): Binding => ({
    key,
    isSubKey: true,
    read: (config) => parseNic(config[key])[name],
    write: (draft, value) => {
      draft[key] = printNic({ ...parseNic(draft[key]), [name]: value });
    },
  });
  const writeBridge: Binding["write"] = (draft, bridge) => {
    subKey(key, "bridge").write(draft, bridge);
    if (bridge === "") for (const name of ["tag", "trunks"]) subKey(key, name).write(draft, ""); // NAT has no VLANs
  };
  const isVirtio = (values: Values): boolean => values["Model"] === "virtio";
  const checkMac = (text: string): string | undefined =>
    /^[0-9a-f][02468ace](:[0-9a-f]{2}){5}$/i.test(text) ? undefined : "A unicast address such as BC:24:11:00:00:01.";
  return [
    field("Bridge", "bridge", { ...subKey(key, "bridge"), write: writeBridge }),
    field("VLAN tag", "number", subKey(key, "tag"), { placeholder: "No VLAN", check: integer(1, 4094), when: (values) => values["Bridge"] !== "" }),
    choice("Model", NIC_MODELS, part("model")),
    field("MAC address", "text", part("mac"), { placeholder: "Generated", check: checkMac }),
    field("Firewall", "switch", subKey(key, "firewall", "0"), { hint: "Apply the VM's firewall rules to this card." }),
    field("Disconnected", "switch", subKey(key, "link_down", "0")),
    field("Tagged VLANs", "text", subKey(key, "trunks"), { isAdvanced: true, hint: "For a router, such as 10;20-29.", when: (values) => values["Bridge"] !== "" }),
    field("Rate limit (MB/s)", "number", subKey(key, "rate"), { isAdvanced: true, placeholder: "Unlimited", check: positive(1e6) }),
    field("MTU", "number", subKey(key, "mtu"), { isAdvanced: true, hint: "1: the bridge's.", check: integer(1, 65_520), when: isVirtio }),
    field("Queues", "number", subKey(key, "queues"), { isAdvanced: true, check: integer(0, 64), when: isVirtio }),
  ];
}

function usbFields(key: string, isMapped: boolean): Field[] {
  const mapping = field("Mapping", "usb", subKey(key, "mapping"), { isRequired: true });
  return [...(isMapped ? [mapping] : []), field("USB 3", "switch", subKey(key, "usb3", "0"), { initial: "1" })];
}

function pciFields(key: string, isMapped: boolean): Field[] {
  return [
    ...(isMapped ? [field("Mapping", "pci", subKey(key, "mapping"), { isRequired: true })] : []),
    field("PCI Express", "switch", subKey(key, "pcie", "0"), { hint: "Needs the machine type q35." }),
    field("Primary GPU", "switch", subKey(key, "x-vga", "0")),
    field("Mediated device type", "text", subKey(key, "mdev"), { isAdvanced: true }),
    field("Show the device's ROM", "switch", subKey(key, "rombar", "1"), { isAdvanced: true }),
  ];
}
