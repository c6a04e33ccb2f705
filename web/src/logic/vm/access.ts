/* Which options of a guest a user may change. It mirrors the server's rules, in order to hide what it would refuse. */

import { mayChangeContainer } from "../container/access";
import type { Access } from "../guestAccess";
import { subKeys, type Config, type Form } from "../settings";
import { deviceKind } from "./devices";

export type { Access };

const BY_PRIVILEGE: readonly (readonly [privilege: string, keys: RegExp])[] = [
  ["VM.Config.CPU", /^(cores|cpu|cpulimit|cpuunits|numa\d?|smp|sockets|vcpus)$/],
  ["VM.Config.Memory", /^(allow-ksm|balloon|memory|shares)$/],
  ["VM.Config.HWType", /^(acpi|audio0|hotplug|kvm|layout|machine|rng0|scsihw|smbios1|tablet|vga|vmgenid|watchdog|(serial|usb|hostpci)\d+)$/],
  ["VM.Config.Options", /^(agent|autostart|bios|keyboard|localtime|migrate_(downtime|speed)|name|onboot|ostype|protection|reboot|startdate|startup|tdf)$/],
  ["VM.Config.Disk", /^(boot|bootdisk|vmstatestorage|(ide|sata|scsi|virtio|efidisk|tpmstate|unused|virtiofs)\d+)$/],
  ["VM.Config.Network", /^net\d+$/],
  ["VM.Config.Cloudinit", /^(ci(custom|password|type|upgrade|user)|ipconfig\d+|nameserver|searchdomain|sshkeys)$/],
  ["VM.PowerMgmt", /^freeze$/],
];

/** Whether the user may set, replace or remove the option with this value. */
export function mayChange(access: Access, key: string, value = ""): boolean {
  if (access.isRoot) return true;
  if (access.kind === "lxc") return mayChangeContainer(access, key, value);
  const onVm = (privilege: string): boolean => access.on(`/vms/${access.vmid}`, privilege);
  const kind = deviceKind(key, value);
  if (kind === "cdrom") return onVm("VM.Config.CDROM");
  if (kind === "cloudinit") return onVm("VM.Config.CDROM") && onVm("VM.Config.Cloudinit");
  if (key === "startup" && !access.on("/", "Sys.Modify")) return false;
  if (kind === "serial" && value.startsWith("/")) return false;
  if ((kind === "usb" || kind === "pci") && value !== "") {
    const { mapping, host } = subKeys(value, "host");
    if (mapping ? !access.on(`/mapping/${kind}/${mapping}`, "Mapping.Use") : host !== "spice") return false;
  }
  const privilege = BY_PRIVILEGE.find(([, keys]) => keys.test(key))?.[0];
  return privilege !== undefined && onVm(privilege);
}

/** The form without the fields that the user may not change. */
export function permittedForm(access: Access, form: Form, config: Config): Form {
  return form.create ? form : { ...form, fields: form.fields.filter(({ key }) => mayChange(access, key, config[key])) };
}
