/* A guest's backups on all nodes: those on local storages stay behind when it migrates. */

import { useEffect, useState } from "react";

import { get } from "../api/client";
import { asFailure } from "../api/failure";
import type { Storage, Volume } from "../shared/forms/pickers";

/** `node` can read the archive. */
export type Archive = Volume & { node: string; isShared: boolean };

interface Listing {
  archives: Archive[];
  problems: string[];
  isComplete: boolean;
}

/** A node or storage that takes longer is reported, instead of waited for. */
const LISTING_MS = 60_000;

/** Shared storages are read once, preferably through the first of `nodes`. All are read again when `revision` changes. */
export function useGuestArchives(vmid: string, nodes: readonly string[], revision: string): Listing {
  const [listing, setListing] = useState<Listing>({ archives: [], problems: [], isComplete: false });
  const names = nodes.join(" ");
  useEffect(() => {
    const abort = new AbortController();
    void listArchives(vmid, names.split(" ").filter(Boolean), abort.signal, (next) => {
      // Rows do not vanish while they are read again
      if (!abort.signal.aborted) setListing((shown) => (next.isComplete || next.archives.length >= shown.archives.length ? next : shown));
    });
    return () => abort.abort();
  }, [vmid, names, revision]);
  return listing;
}

/** Report the listing after each storage, so that one that hangs hides no other. */
async function listArchives(vmid: string, nodes: readonly string[], signal: AbortSignal, report: (listing: Listing) => void): Promise<void> {
  const archives: Archive[] = [];
  const problems: string[] = [];
  const publish = (isComplete: boolean): void => report({ archives: [...archives].sort((one, other) => other.ctime - one.ctime), problems: [...problems], isComplete });
  const failed = (what: string) => (error: unknown): never[] => {
    problems.push(`${what} could not be read: ${asFailure(error).message}`);
    return [];
  };
  const sharedSeen = new Set<string>();
  const readStorage = async (node: string, { storage, shared, active }: Storage): Promise<void> => {
    if (sharedSeen.has(storage)) return;
    if (shared && active) sharedSeen.add(storage);
    const request = get("/nodes/{node}/storage/{storage}/content", { node, storage, content: "backup", vmid }, { signal, patienceMs: LISTING_MS });
    for (const volume of await request.catch(failed(`Storage ${storage} on ${node}`))) {
      if (!shared || !archives.some(({ volid }) => volid === volume.volid)) archives.push({ ...volume, node, isShared: Boolean(shared) });
    }
    publish(false);
  };
  const lists = nodes.map((node) => ({
    node,
    storages: get("/nodes/{node}/storage", { node, enabled: true, content: "backup" }, { signal, patienceMs: LISTING_MS }).catch(failed(`The storages of ${node}`)),
  }));
  const reads: Promise<void>[] = [];
  for (const { node, storages } of lists) reads.push(...(await storages).map((storage) => readStorage(node, storage)));
  await Promise.all(reads);
  publish(true);
}
