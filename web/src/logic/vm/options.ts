/* The lines of a VM's Options tab. */

import { choice, field, isTrue, labelOf, listOf, option, phrase, rest, single, subKey, subKeys, withSubKey } from "../settings";
import type { Choices, Config, Field, PendingConfig, Setting } from "../settings";
import { integer } from "../validation";
import { CLOUD_INIT_KEY } from "./cloudInit";
import { deviceKeys, deviceKind, deviceLabel } from "./devices";
import { BOARD } from "./hardware";

const SYSTEMS: Choices = [
  ["l26", "Linux"],
  ["l24", "Linux 2.4"],
  ["win11", "Windows 11, Server 2022 or 2025"],
  ["win10", "Windows 10, Server 2016 or 2019"],
  ["win8", "Windows 8, Server 2012"],
  ["win7", "Windows 7, Server 2008 R2"],
  ["wvista", "Windows Vista"],
  ["w2k8", "Windows Server 2008"],
  ["w2k3", "Windows Server 2003"],
  ["wxp", "Windows XP"],
  ["w2k", "Windows 2000"],
  ["solaris", "Solaris"],
  ["other", "Other"],
];
const HOTPLUG: Choices = [
  ["disk", "Disks"],
  ["network", "Network cards"],
  ["usb", "USB devices"],
  ["cpu", "Processors"],
  ["memory", "Memory"],
  ["cloudinit", "Cloud-init"],
];
const DEFAULT_HOTPLUG = "network,disk,usb";
/** Shown elsewhere on the VM's page, or kept by the program. They get a line only while a change is pending. */
const INTERNAL = /^(description|digest|lock|meta|parent|running.*|smbios1|snaptime|tags|template|vmgenid|vmstate)$/;
const OTHER_LABELS: Partial<Record<string, string>> = {
  args: "Extra QEMU arguments",
  hookscript: "Hook script",
  hugepages: "Huge pages",
  keyboard: "Keyboard layout",
  layout: "Hardware layout",
  migrate_downtime: "Longest pause in a migration (s)",
  migrate_speed: "Migration limit (MB/s)",
  startdate: "Clock at start",
  vmstatestorage: "Storage for saved memory",
};

/** The devices that the VM boots from, in order; also for the letters of older configs. */
export function bootOrder(config: Config): string[] {
  const { order, legacy = "cdn" } = subKeys(config["boot"], "legacy");
  if (order !== undefined) return listOf(config["boot"]?.replace(/^.*?order=/, ""));
  const first = (...kinds: string[]): string[] => deviceKeys(config).filter((key) => kinds.includes(deviceKind(key, config[key] ?? "") ?? "")).slice(0, 1);
  const { bootdisk = "" } = config;
  const byLetter: Partial<Record<string, string[]>> = { c: bootdisk in config ? [bootdisk] : first("disk"), d: first("cdrom", "cloudinit"), n: first("nic") };
  return Array.from(legacy).flatMap((letter) => byLetter[letter] ?? []);
}

const BOOT_ORDER: Setting = {
  label: "Boot order",
  keys: ["boot", "bootdisk"],
  describe: (config) => bootOrder(config).map((key) => deviceLabel(key, config[key] ?? "")).join(", then ") || "No boot device",
  form: (config) => {
    const bootable = deviceKeys(config).filter((key) => ["disk", "cdrom", "nic", "usb", "pci"].includes(deviceKind(key, config[key] ?? "") ?? ""));
    const order: Field = {
      label: "Boot devices",
      control: { kind: "order", choices: bootable.map((key) => [key, deviceLabel(key, config[key] ?? "")]) },
      key: "boot",
      read: (stored) => bootOrder(stored).join(","),
      write: (draft, keys) => {
        draft["boot"] = `order=${listOf(keys).join(";")}`;
      },
    };
    return { title: "Boot order", note: "The firmware tries the selected devices from top to bottom.", fields: [order] };
  },
};

export const STARTUP: Setting = {
  label: "Start and shutdown order",
  keys: ["startup"],
  describe: (config) => {
    const { order, up, down } = subKeys(config["startup"], "order");
    return phrase(order ? `Position ${order}` : "Any position", up && `next guest starts ${up} s later`, down && `${down} s to shut down`);
  },
  form: () => {
    const number = (label: string, name: string, hint: string): Field => field(label, "number", subKey("startup", name, "", "order"), { hint, check: integer(0, 999_999) });
    return {
      title: "Start and shutdown order",
      fields: [
        number("Position", "order", "Lower ones start first and stop last."),
        number("Delay after start (s)", "up", "Before the next guest starts."),
        number("Shutdown timeout (s)", "down", "Before the guest is stopped."),
      ],
    };
  },
};

/** The current name first. */
const FREEZE_NAMES = ["freeze-fs", "guest-fsfreeze", "freeze-fs-on-backup"];

function freezes(config: Config): boolean {
  const values = subKeys(config["agent"]);
  return isTrue(FREEZE_NAMES.map((name) => values[name]).find((value) => value !== undefined) ?? "1");
}

const AGENT: Setting = {
  label: "Guest agent",
  keys: ["agent"],
  describe: (config) => {
    const values = subKeys(config["agent"], "enabled");
    if (!isTrue(values["enabled"])) return "Disabled";
    const trims = isTrue(values["fstrim_cloned_disks"]);
    return phrase("Enabled", !freezes(config) && "no freeze for snapshots", trims && "trim after moving disks", ...rest(values, "enabled", "fstrim_cloned_disks", ...FREEZE_NAMES));
  },
  form: () => {
    const when: Field["when"] = (values) => values["Use the QEMU guest agent"] === "1";
    const writeFreeze: Field["write"] = (draft, value) => {
      const without = FREEZE_NAMES.reduce((text, name) => withSubKey(text, name, ""), draft["agent"] ?? "");
      draft["agent"] = withSubKey(without, "freeze-fs", value === "1" ? "" : "0");
    };
    return {
      title: "Guest agent",
      fields: [
        field("Use the QEMU guest agent", "switch", subKey("agent", "enabled", "", "enabled"), { hint: "Install qemu-guest-agent in the guest." }),
        field("Freeze file systems for snapshots", "switch", { key: "agent", read: (config) => (freezes(config) ? "1" : "0"), write: writeFreeze }, { when }),
        field("Trim file systems after moving disks", "switch", subKey("agent", "fstrim_cloned_disks", "0", "enabled"), { when }),
      ],
    };
  },
};

const HOTPLUG_FIELD: Field = {
  label: "Hot-plug",
  control: { kind: "many", choices: HOTPLUG },
  hint: "What can change while the VM runs. Memory needs NUMA.",
  key: "hotplug",
  read: ({ hotplug = "1" }) => (hotplug === "1" ? DEFAULT_HOTPLUG : hotplug === "0" ? "" : hotplug),
  write: (draft, features) => {
    draft["hotplug"] = features || "0";
  },
};

export const checkName = (text: string): string | undefined => (/^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/i.test(text) ? undefined : "Letters, digits, hyphens and dots, as in a host name.");

const OPTIONS: readonly Setting[] = [
  single(field("Name", "text", option("name"), { check: checkName })),
  single(field("Start at boot", "switch", option("onboot", "0"), { hint: "Start the VM when its node boots." })),
  STARTUP,
  single(choice("Operating system", SYSTEMS, option("ostype", "other"))),
  BOOT_ORDER,
  AGENT,
  single(HOTPLUG_FIELD, (features) => phrase(...listOf(features).map((name) => labelOf(HOTPLUG, name))) || "Disabled"),
  single(field("Protection", "switch", option("protection", "0"), { hint: "Refuse to remove the VM and its disks." })),
  single(choice("Hardware clock", [["", "Default: local time for Windows, else UTC"], ["0", "UTC"], ["1", "Local time"]], option("localtime"))),
  single(field("Tablet pointer", "switch", option("tablet", "1"), { hint: "Keeps the guest's pointer under yours in the console." })),
  single(field("ACPI", "switch", option("acpi", "1"), { hint: "Without it the guest cannot see the power button." })),
  single(field("Hardware virtualization (KVM)", "switch", option("kvm", "1"), { hint: "Without it the CPU is emulated, which is slow." })),
  single(field("Pause at start", "switch", option("freeze", "0"), { hint: "The VM waits for Resume." })),
];

/** The usual options, then each one that is set but has no form on any tab. */
export function optionSettings({ current, next, pending }: PendingConfig): Setting[] {
  const taken = { ...current, ...next };
  const covered = new Set([...[...OPTIONS, ...BOARD].flatMap((setting) => setting.keys), ...deviceKeys(taken)]);
  const others = Object.keys(taken).filter((key) => !covered.has(key) && !CLOUD_INIT_KEY.test(key) && (!INTERNAL.test(key) || pending.has(key)));
  return [...OPTIONS, ...others.sort().map((key): Setting => ({ label: OTHER_LABELS[key] ?? key, keys: [key], describe: (config) => config[key] }))];
}
