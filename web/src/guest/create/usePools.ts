/* The pools in which the user may create VMs; undefined while they are read. */

import { usePolled } from "../../api/hooks";
import { useRights } from "../../api/rights";

export function usePools(): string[] | undefined {
  const rights = useRights();
  const pools = usePolled("/pools", {});
  // Listing a pool needs Pool.Audit, which PVEVMAdmin lacks; the user's own permissions name it too
  const permissions = usePolled("/access/permissions", { "all-paths": true });
  if (!rights.isKnown || [pools, permissions].some(({ data, failure }) => !data && !failure)) return undefined;
  const listed = pools.data?.map((row) => row.poolid) ?? [];
  const paths = Object.keys(permissions.data ?? {});
  const granted = paths.filter((path) => path.startsWith("/pool/")).map((path) => path.slice("/pool/".length));
  return [...new Set([...listed, ...granted])].filter((pool) => rights.on(`/pool/${pool}`, "VM.Allocate")).sort();
}
