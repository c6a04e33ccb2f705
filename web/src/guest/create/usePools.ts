/* The pools in which the user may create VMs. */

import { usePolled } from "../../api/hooks";
import { useRights } from "../../api/rights";

export function usePools(): string[] {
  const rights = useRights();
  const listed = usePolled("/pools", {}).data?.map((row) => row.poolid) ?? [];
  // Listing a pool needs Pool.Audit, which PVEVMAdmin lacks; the user's own permissions name it too
  const paths = Object.keys(usePolled("/access/permissions", { "all-paths": true }).data ?? {});
  const granted = paths.filter((path) => path.startsWith("/pool/")).map((path) => path.slice("/pool/".length));
  return [...new Set([...listed, ...granted])].filter((pool) => rights.on(`/pool/${pool}`, "VM.Allocate")).sort();
}
