/* Search over the cluster's resources. A resource must match every word of the query: a plain word as a part of its
   ID, name, tags, pool or node, or as the start of an IP address;
   `tag:`, `pool:`, `node:` and `state:` exactly. */

import type { Resource } from "../api/model";
import { splitTags } from "./tags";

const FIELDS = new Map<string, (resource: Resource) => readonly (string | undefined)[]>([
  ["tag", ({ tags }) => splitTags(tags)],
  ["pool", ({ pool }) => [pool]],
  ["node", ({ node }) => [node]],
  ["state", ({ template, status }) => [template ? "template" : status]],
]);

/** The resources that have a page. */
const SEARCHED: ReadonlySet<Resource["type"]> = new Set(["node", "qemu", "lxc", "storage", "pool"]);

/** IP addresses by resource ID. */
export type Addresses = ReadonlyMap<string, readonly string[]>;

/** The first word of the query that looks like the start of an IP address. */
export function addressIn(query: string): string | undefined {
  return wordsOf(query).find((word) => /^(\d{1,3}\.[\d.]*|[\da-f]{1,4}:[\da-f:]*)$/.test(word));
}

export function filterResources(resources: readonly Resource[], query: string, addresses?: Addresses): readonly Resource[] {
  const tests = wordsOf(query).map((word) => testFor(word, addressIn(word) ? addresses : undefined));
  return tests.length === 0 ? resources : resources.filter((resource) => tests.every((test) => test(resource)));
}

/** The best `limit` matches, and the number of all. Exact names and IDs come first, then prefixes. */
export function search(resources: readonly Resource[], query: string, limit: number, addresses?: Addresses): { best: Resource[]; total: number } {
  const words = wordsOf(query);
  if (words.length === 0) return { best: [], total: 0 };
  const matches = filterResources(resources, query, addresses).filter(({ type }) => SEARCHED.has(type));
  const byRank: Resource[][] = [[], [], [], []];
  const hasAddress = ({ id }: Resource): boolean => addresses?.get(id)?.some((address) => words.includes(address)) ?? false;
  for (const resource of matches) byRank[hasAddress(resource) ? 0 : rankOf(resource, words)]?.push(resource);
  return { best: byRank.flatMap((group) => group.slice(0, limit)).slice(0, limit), total: matches.length };
}

function wordsOf(query: string): string[] {
  return query.toLowerCase().split(/\s+/).filter(Boolean);
}

function testFor(word: string, addresses: Addresses | undefined): (resource: Resource) => boolean {
  const [, field = "", wanted] = /^(\w+):(.*)$/.exec(word) ?? [];
  const values = FIELDS.get(field);
  if (values) return (resource) => values(resource).some((value) => value?.toLowerCase() === wanted);
  return ({ id, vmid, name, storage, tags, pool, node }) =>
    addresses?.get(id)?.some((address) => address.startsWith(word)) || [vmid?.toString(), name, storage, tags, pool, node].some((text) => text?.toLowerCase().includes(word));
}

function rankOf({ vmid, name, storage, pool, node }: Resource, words: readonly string[]): number {
  const names = vmid === undefined ? [(storage ?? pool ?? node ?? "").toLowerCase()] : [String(vmid), name?.toLowerCase() ?? ""];
  if (names.some((own) => words.includes(own))) return 0;
  if (names.some((own) => words.some((word) => own.startsWith(word)))) return 1;
  return names.some((own) => words.some((word) => own.includes(word))) ? 2 : 3;
}
