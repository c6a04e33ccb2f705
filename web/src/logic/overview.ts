/* What the first screen picks from the cluster's storages and tasks. */

import type { Resource, Task } from "../api/model";
import { resultOf } from "./upid";

const DAY = 86_400;

/** The used share, from 0 to 1; undefined if the storage is not available. */
export function usedShare({ status, disk = 0, maxdisk }: Resource): number | undefined {
  return status === "available" ? disk / (maxdisk || 1) : undefined;
}

/** Unavailable storages first, then the fullest. A shared one appears once, and as unknown only if no node reports it. */
export function storagesByUrgency(resources: readonly Resource[]): Resource[] {
  const urgency = (storage: Resource): number => usedShare(storage) ?? (storage.status === "inactive" ? 3 : 2);
  const storages = resources.filter(({ type }) => type === "storage").sort((one, other) => urgency(other) - urgency(one));
  const shown = new Map<string | undefined, Resource>();
  for (const storage of storages) {
    const key = storage.shared ? storage.storage : storage.id;
    if ((shown.get(key)?.status ?? "unknown") === "unknown") shown.set(key, storage);
  }
  return [...shown.values()].sort((one, other) => urgency(other) - urgency(one));
}

/** The tasks that failed or were interrupted within a day, newest first. */
export function failedTasks(tasks: readonly Task[], now: number): Task[] {
  const failed = tasks.filter(({ status, endtime = 0 }) => endtime > now - DAY && ["error", "unknown"].includes(resultOf(status)));
  return failed.sort((one, other) => (other.endtime ?? 0) - (one.endtime ?? 0));
}
