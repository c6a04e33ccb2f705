/* Which options of a container a user other than root may change. It mirrors the server's rules. */

import type { Access } from "../guestAccess";
import { entryKind, isOfNode } from "./entries";

const BY_PRIVILEGE: readonly (readonly [privilege: string, keys: RegExp])[] = [
  ["VM.Config.CPU", /^(cores|cpulimit|cpuunits)$/],
  ["VM.Config.Memory", /^(memory|swap)$/],
  ["VM.Config.Disk", /^(rootfs|(mp|unused)\d+)$/],
  ["VM.Config.Network", /^(hostname|nameserver|searchdomain|net\d+)$/],
  ["VM.Config.Options", /^(arch|cmode|console|debug|entrypoint|env|onboot|ostype|protection|startup|timezone|tty)$/],
  // Only `nesting`, and only of an unprivileged container: the form leaves out the rest
  ["VM.Allocate", /^features$/],
];

export function mayChangeContainer(access: Access, key: string, value: string): boolean {
  if (key === "startup" && !access.on("/", "Sys.Modify")) return false;
  if (["rootfs", "mp"].includes(entryKind(key) ?? "") && isOfNode(value)) return false;
  const privilege = BY_PRIVILEGE.find(([, keys]) => keys.test(key))?.[0];
  return privilege !== undefined && access.on(`/vms/${access.vmid}`, privilege);
}
