/* The status of the HA manager, with types for the properties that the API passes on without declaring them. */

import { usePolled, type Polled } from "./hooks";
import type { ResultOf } from "./operations";

/** The quorum, the master, the fencing, a node's LRM or a resource, by its type. */
export type HaEntry = ResultOf<"GET", "/cluster/ha/status/current">[number] & {
  quorate?: 0 | 1;
  "armed-state"?: string;
  resource_mode?: string;
  sid?: string;
  state?: string;
  request_state?: string;
  max_restart?: number;
  max_relocate?: number;
  failback?: 0 | 1;
  comment?: string;
};

/** Read the status now and every `seconds` (0: once); no event reports its changes. */
export function useHaStatus(seconds: number, isWanted = true): Polled<HaEntry[]> {
  return usePolled(isWanted ? "/cluster/ha/status/current" : null, {}, seconds) as Polled<HaEntry[]>;
}
