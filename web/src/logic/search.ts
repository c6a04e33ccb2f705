/* Search over the cluster's resources. A resource must match every word of the query: a plain word as a part of its
   ID, name, tags, pool or node; `tag:`, `pool:`, `node:` and `state:` exactly. */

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

export function filterResources(resources: readonly Resource[], query: string): readonly Resource[] {
  const tests = wordsOf(query).map(testFor);
  return tests.length === 0 ? resources : resources.filter((resource) => tests.every((test) => test(resource)));
}

/** The best `limit` matches, and the number of all. Exact names and IDs come first, then prefixes. */
export function search(resources: readonly Resource[], query: string, limit: number): { best: Resource[]; total: number } {
  const words = wordsOf(query);
  if (words.length === 0) return { best: [], total: 0 };
  const matches = filterResources(resources, query).filter(({ type }) => SEARCHED.has(type));
  const byRank: Resource[][] = [[], [], [], []];
  for (const resource of matches) byRank[rankOf(resource, words)]?.push(resource);
  return { best: byRank.flatMap((group) => group.slice(0, limit)).slice(0, limit), total: matches.length };
}

function wordsOf(query: string): string[] {
  return query.toLowerCase().split(/\s+/).filter(Boolean);
}

function testFor(word: string): (resource: Resource) => boolean {
  const [, field = "", wanted] = /^(\w+):(.*)$/.exec(word) ?? [];
  const values = FIELDS.get(field);
  if (values) return (resource) => values(resource).some((value) => value?.toLowerCase() === wanted);
  return ({ vmid, name, storage, tags, pool, node }) => [vmid?.toString(), name, storage, tags, pool, node].some((text) => text?.toLowerCase().includes(word));
}

function rankOf({ vmid, name, storage, pool, node }: Resource, words: readonly string[]): number {
  const names = vmid === undefined ? [(storage ?? pool ?? node ?? "").toLowerCase()] : [String(vmid), name?.toLowerCase() ?? ""];
  if (names.some((own) => words.includes(own))) return 0;
  if (names.some((own) => words.some((word) => own.startsWith(word)))) return 1;
  return names.some((own) => words.some((word) => own.includes(word))) ? 2 : 3;
}
