/* What all parts of the HA page get from it. */

import type { Polled } from "../api/hooks";
import type { HaEntry, NodeEntry } from "../api/model";

export interface HaView {
  status: Polled<HaEntry[]>;
  members: readonly NodeEntry[];
  /** The names of all guests that can be managed, by resource ID. */
  names: ReadonlyMap<string, string>;
  mayChange: boolean;
  mayFence: boolean;
}

/** Undefined until the status has been read. */
export function entriesOf({ status }: HaView, type: HaEntry["type"]): HaEntry[] | undefined {
  return status.data?.filter((entry) => entry.type === type);
}

export function isOffline({ members }: HaView, node: string): boolean {
  return members.some((member) => member.name === node && !member.online);
}
