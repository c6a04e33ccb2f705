/* What a user can do with a VM's device besides editing it, and what removing it does. */

import type { PendingConfig } from "../settings";
import { mayChange, type Access } from "./access";
import { deviceKind, storageOf, volumeOf } from "./devices";

export type DeviceAction = "Attach" | "Eject" | "Resize" | "Move to storage" | "Reassign to VM" | "Detach" | "Remove";

/** `mayAllocate`: on any storage. */
export function deviceActions(key: string, { next, pending }: PendingConfig, access: Access, state: { mayAllocate: boolean; isRunning: boolean }): DeviceAction[] {
  const value = next[key] ?? "";
  const kind = deviceKind(key, value);
  if (kind === undefined || !mayChange(access, key, value)) return [];
  if (kind === "cdrom") return volumeOf(value) === "none" ? ["Remove"] : ["Eject", "Remove"];
  if (!["disk", "efi", "tpm", "unused"].includes(kind)) return ["Remove"];
  // Operations on the volume use the current config, which is not the one shown while a change is pending
  const storage = pending.has(key) ? undefined : storageOf(value);
  const offered: [DeviceAction, boolean][] = [
    ["Attach", kind === "unused"],
    ["Resize", kind === "disk" && storage !== undefined && access.on(`/storage/${storage}`, "Datastore.AllocateSpace")],
    ["Move to storage", storage !== undefined && state.mayAllocate],
    ["Reassign to VM", storage !== undefined && (kind === "unused" || (kind === "disk" && !state.isRunning))],
    [kind === "unused" ? "Remove" : "Detach", true],
  ];
  return offered.filter(([, isOffered]) => isOffered).map(([action]) => action);
}

/** The consequence of deleting the device's option, for the confirmation. */
export function removalNote(vmid: string, key: string, value: string): string {
  const kind = deviceKind(key, value);
  const isOwn = storageOf(value) !== undefined && new RegExp(`[:/](vm|base)-${vmid}-[^/]*$`).test(volumeOf(value));
  const kept = isOwn ? "Its data is kept as an unused disk." : "Its data is not touched.";
  if (kind === "unused") return "The volume and all data on it are deleted, unless it belongs to another guest or a snapshot uses it. This cannot be undone.";
  if (kind === "disk") return `Unmount it in the guest first. ${kept}`;
  if (kind === "efi") return `The guest loses its UEFI boot entries. ${kept}`;
  if (kind === "tpm") return `The guest loses the keys in the TPM: a disk encrypted with BitLocker then needs its recovery key. ${kept}`;
  if (kind === "cloudinit") return "The cloud-init settings are kept.";
  return kind === "cdrom" ? "The ISO image stays on its storage." : "The guest loses this device.";
}
