/* Where a new guest goes: the nodes and pools on offer, a free VMID, and whether the user may start it there. */

import { useEffect } from "react";

import { get } from "../../api/client";
import { useLatest } from "../../api/hooks";
import { useLive } from "../../api/live";
import { useRights } from "../../api/rights";
import { usePools } from "./usePools";

interface Placement {
  nodes: string[];
  /** "" is no pool. */
  pools: string[];
  /** The wanted pool, if it is on offer. */
  pool: string;
  mayStart: boolean;
  /** False until the pools and the user's privileges are read. */
  isKnown: boolean;
}

/** Calls `onFreeId` once, unless no VMID can be suggested. It is reserved for two minutes. */
export function usePlacement(vmid: string, wantedPool: string, onFreeId: (vmid: string) => void): Placement {
  const rights = useRights();
  const report = useLatest(onFreeId);
  useEffect(() => {
    get("/cluster/nextid", {}).then(
      (free) => report.current(free),
      () => undefined,
    );
  }, [report]);
  const path = `/vms/${vmid.trim() || "new"}`;
  const known = usePools();
  const allowed = known ?? [];
  const pools = allowed.length === 0 || rights.on(path, "VM.Allocate") ? ["", ...allowed] : allowed;
  const pool = pools.includes(wantedPool) ? wantedPool : (pools[0] ?? "");
  const mayStart = rights.on(path, "VM.PowerMgmt") || (pool !== "" && rights.on(`/pool/${pool}`, "VM.PowerMgmt"));
  return { nodes: useOnlineNodes(), pools, pool, mayStart, isKnown: known !== undefined };
}

export function useOnlineNodes(): string[] {
  const { members, resources } = useLive();
  if (members.length > 0) return members.filter((member) => member.online).map((member) => member.name);
  // Users without Sys.Audit cannot read the members
  return resources.filter((row) => row.type === "node" && row.status !== "offline").map((row) => row.node ?? "");
}
