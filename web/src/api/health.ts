/* The cluster's findings and its guests' protection. No event reports their changes. */

import { useMemo } from "react";

import { get } from "./client";
import { usePolled } from "./hooks";
import type { Answer } from "./model";
import { sharedRead } from "./sharedRead";

/** As often as the nodes publish their reports. */
export const HEALTH_SECONDS = 10;
const PERIOD_MS = 1000 * HEALTH_SECONDS;

export const useHealth = sharedRead((signal) => get("/cluster/health", {}, { signal, patienceMs: 2 * PERIOD_MS }), { periodMs: PERIOD_MS, topics: ["status"], toldMs: PERIOD_MS });

/** What happens if its node dies, by HA resource ID. Empty while that cannot be read: an old answer must not stay green. */
export function useFailovers(): ReadonlyMap<string, Answer> {
  const { data, failure } = usePolled("/cluster/protection", {}, HEALTH_SECONDS);
  return useMemo(() => new Map(failure ? [] : data?.map(({ type, vmid, failover }) => [`${type === "lxc" ? "ct" : "vm"}:${vmid}`, failover])), [data, failure]);
}
