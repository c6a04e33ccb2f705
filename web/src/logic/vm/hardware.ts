/* The lines of a VM's Hardware tab. */

import { bytes } from "../format";
import { choice, field, isTrue, labelOf, option, phrase, rest, single, subKey, subKeys, type Choices, type Config, type Setting } from "../settings";
import { integer, positive } from "../validation";
import { deviceForm } from "./deviceForms";
import { describeDevice, deviceKeys, deviceLabel } from "./devices";

const MAX_MEMORY_MIB = 67_108_864;
const FIRMWARES: Choices = [
  ["seabios", "BIOS (SeaBIOS)"],
  ["ovmf", "UEFI (OVMF)"],
];
const DISPLAYS: Choices = [
  ["", "Default"],
  ["std", "Standard VGA"],
  ["virtio", "VirtIO GPU"],
  ["qxl", "QXL"],
  ["vmware", "VMware compatible"],
  ["cirrus", "Cirrus"],
  ...[0, 1, 2, 3].map((number) => [`serial${number}`, `Serial port ${number}`] as const),
  ["none", "None"],
];
const CONTROLLERS: Choices = [
  ["virtio-scsi-single", "VirtIO SCSI single"],
  ["virtio-scsi-pci", "VirtIO SCSI"],
  ["lsi", "LSI 53C895A"],
  ["lsi53c810", "LSI 53C810"],
  ["megasas", "MegaRAID SAS"],
  ["pvscsi", "VMware PVSCSI"],
];
export const CHIPSETS: Choices = [
  ["", "i440fx, latest version"],
  ["q35", "q35, latest version"],
];

const mib = (text: string): string => bytes(Number(text) * 2 ** 20);
const count = (number: string, noun: string): string => `${number} ${noun}${number === "1" ? "" : "s"}`;
const MEMORY_SIZE = subKey("memory", "current", "512", "current");

const MEMORY: Setting = {
  label: "Memory",
  keys: ["memory", "balloon", "shares"],
  describe: (config) => {
    const { balloon, shares } = config;
    return phrase(mib(MEMORY_SIZE.read(config)), balloon === "0" ? "no ballooning" : balloon && `at least ${mib(balloon)}`, shares && `${shares} shares`);
  },
  form: () => ({
    title: "Memory",
    fields: [
      field("Memory (MiB)", "number", MEMORY_SIZE, { isRequired: true, check: integer(16, MAX_MEMORY_MIB) }),
      field("Minimum (MiB)", "number", option("balloon"), {
        placeholder: "All of it",
        hint: "The node may take back the rest. 0: no balloon device.",
        check: (text, values) => integer(0, Number(values["Memory (MiB)"]) || MAX_MEMORY_MIB)(text),
      }),
      field("Shares", "number", option("shares"), { isAdvanced: true, placeholder: "1000", hint: "Its weight when memory is scarce.", check: integer(0, 50_000) }),
    ],
  }),
};

const socketsOf = (config: Config): string => config["sockets"] ?? config["smp"] ?? "1";

const PROCESSORS: Setting = {
  label: "Processors",
  keys: ["cores", "sockets", "smp", "cpu", "vcpus", "cpulimit", "cpuunits", "numa", "affinity"],
  describe: (config) => {
    const { cores = "1", vcpus, cpulimit, cpuunits, affinity } = config;
    const cpu = subKeys(config["cpu"], "cputype");
    return phrase(
      socketsOf(config) === "1" ? count(cores, "core") : `${socketsOf(config)} sockets of ${count(cores, "core")}`,
      `type ${cpu["cputype"] ?? "kvm64"}`,
      vcpus && `${vcpus} plugged in`,
      Number(cpulimit) > 0 && `limit ${cpulimit ?? ""}`,
      cpuunits && `weight ${cpuunits}`,
      isTrue(config["numa"]) && "NUMA",
      affinity && `on host CPUs ${affinity}`,
      ...rest(cpu, "cputype"),
    );
  },
  form: () => ({
    title: "Processors",
    fields: [
      field("Cores", "number", { ...option("cores"), read: (config) => config["cores"] ?? "1" }, { isRequired: true, check: integer(1, 1024) }),
      field("Sockets", "number", { ...option("sockets"), read: socketsOf }, { isRequired: true, check: integer(1, 64) }),
      field("Type", "cpu", subKey("cpu", "cputype", "", "cputype"), { hint: "“host” is fastest, but migrates only between equal CPUs." }),
      field("Plugged-in vCPUs", "number", option("vcpus"), {
        isAdvanced: true,
        placeholder: "All",
        check: (text, values) => integer(1, Number(values["Cores"]) * Number(values["Sockets"]) || 1024)(text),
      }),
      field("CPU limit", "number", option("cpulimit"), { isAdvanced: true, placeholder: "Unlimited", hint: "In CPUs, such as 1.5.", check: positive(128) }),
      field("CPU weight", "number", option("cpuunits"), { isAdvanced: true, placeholder: "100", check: integer(1, 262_144) }),
      field("Flags", "text", subKey("cpu", "flags", "", "cputype"), { isAdvanced: true, hint: "Such as +aes;-pcid." }),
      field("Host CPUs", "text", option("affinity"), { isAdvanced: true, placeholder: "All", hint: "Such as 0-3,8." }),
      field("NUMA", "switch", option("numa", "0"), { isAdvanced: true }),
    ],
  }),
};

const FIRMWARE_FIELD = choice("Firmware", FIRMWARES, option("bios", "seabios"), { hint: "An installed system usually boots only with the firmware that it was installed with." });
const FIRMWARE: Setting = {
  ...single(FIRMWARE_FIELD),
  describe: (config) => phrase(labelOf(FIRMWARES, FIRMWARE_FIELD.read(config)), config["bios"] === "ovmf" && !config["efidisk0"] && "without an EFI disk to keep its settings"),
};

const MACHINE: Setting = {
  label: "Machine",
  keys: ["machine"],
  describe: (config) => {
    const values = subKeys(config["machine"], "type");
    return phrase(labelOf(CHIPSETS, (values["type"] ?? "").replace(/^pc$/, "")), ...rest(values, "type"));
  },
  form: () => ({
    title: "Machine",
    fields: [
      field("Machine type", "machine", subKey("machine", "type", "", "type"), { hint: "Another chipset can rename the guest's network interfaces." }),
      choice("Virtual IOMMU", [["", "None"], ["intel", "Intel (needs q35)"], ["virtio", "VirtIO"]], subKey("machine", "viommu", "", "type"), { isAdvanced: true }),
    ],
  }),
};

const DISPLAY: Setting = {
  label: "Display",
  keys: ["vga"],
  describe: (config) => {
    const values = subKeys(config["vga"], "type");
    return phrase(labelOf(DISPLAYS, values["type"] ?? ""), values["memory"] && mib(values["memory"]), ...rest(values, "type", "memory"));
  },
  form: () => ({
    title: "Display",
    fields: [
      choice("Graphics card", DISPLAYS, subKey("vga", "type", "", "type")),
      field("Video memory (MiB)", "number", subKey("vga", "memory", "", "type"), { placeholder: "Default", check: integer(4, 512) }),
    ],
  }),
};

export const BOARD: readonly Setting[] = [MEMORY, PROCESSORS, FIRMWARE, MACHINE, DISPLAY, single(choice("SCSI controller", CONTROLLERS, option("scsihw", "lsi")))];

/** A line for each device of `taken`: the current and the pending config together. */
export function deviceSettings(taken: Config): Setting[] {
  return deviceKeys(taken).map((key) => {
    const form = deviceForm(key, taken[key] ?? "");
    return {
      label: deviceLabel(key, taken[key] ?? ""),
      keys: [key],
      describe: (config) => (config[key] === undefined ? undefined : describeDevice(key, config[key])),
      form: form && (() => form),
    };
  });
}
