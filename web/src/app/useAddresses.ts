/* The IP addresses that the search knows: those of nodes and in guests' configs and, on request, those that running guests report. */

import { useEffect, useMemo, useState } from "react";

import { get } from "../api/client";
import { usePolled } from "../api/hooks";
import type { Live } from "../api/live";
import type { Resource } from "../api/model";
import { guestAddresses } from "../logic/addresses";
import type { Addresses } from "../logic/search";

/** Browsers open six connections to a server, and the page needs some for itself. */
const PARALLEL_QUERIES = 3;
const PATIENCE_MS = 15_000;

interface KnownAddresses {
  addresses: Addresses;
  /** What the addresses cover, as a sentence. */
  coverage: string;
  /** Undefined once it has been called. The queries end with the component. */
  queryGuests: (() => void) | undefined;
}

export function useAddresses({ members, resources }: Live, isWanted: boolean): KnownAddresses {
  const configured = usePolled(isWanted ? "/cluster/guest-addresses" : null, {});
  const [queried, setQueried] = useState<readonly Resource[]>();
  const [reported, setReported] = useState<ReadonlyMap<string, string[] | undefined>>(new Map());
  useEffect(() => {
    const abort = new AbortController();
    const queue = (queried ?? []).values();
    const work = async (): Promise<void> => {
      for (const guest of queue) {
        const own = await queryGuest(guest, abort.signal).catch(() => undefined);
        if (abort.signal.aborted) return;
        setReported((before) => new Map(before).set(guest.id, own));
      }
    };
    for (let worker = 0; worker < PARALLEL_QUERIES; worker++) void work();
    return () => abort.abort();
  }, [queried]);

  const addresses = useMemo(() => {
    const all = new Map(members.map(({ name, ip }) => [`node/${name}`, ip ? [ip] : []]));
    for (const row of configured.data ?? []) all.set(row.id, row.addresses);
    for (const [id, own = []] of reported) all.set(id, [...(all.get(id) ?? []), ...own]);
    return all;
  }, [members, configured.data, reported]);

  const silent = [...reported.values()].filter((own) => own === undefined).length;
  let coverage = configured.data ? "Only static addresses are known." : "Reading the addresses …";
  if (queried) coverage = `Queried ${reported.size} of ${queried.length} running guests${silent > 0 ? `; ${silent} did not answer` : ""}.`;
  else if (configured.failure) coverage = `The addresses could not be read: ${configured.failure.message}`;
  return { addresses, coverage, queryGuests: queried ? undefined : () => setQueried(resources.filter(({ status }) => status === "running")) };
}

async function queryGuest({ type, node = "", vmid }: Resource, signal: AbortSignal): Promise<string[]> {
  const guest = { node, vmid: String(vmid) };
  const options = { signal, patienceMs: PATIENCE_MS };
  const reply = type === "lxc" ? await get("/nodes/{node}/lxc/{vmid}/interfaces", guest, options) : (await get("/nodes/{node}/qemu/{vmid}/agent/network-get-interfaces", guest, options)).result;
  return guestAddresses(reply).map(({ address }) => address.toLowerCase());
}
