/* Where the page is, as the part of the address behind `#`. */

export type Route =
  | { place: "datacenter"; tab: string }
  | { place: "node"; node: string; tab: string }
  | { place: "guest"; id: string; tab: string }
  | { place: "storage"; node: string; storage: string; tab: string }
  | { place: "pool"; pool: string; tab: string };

export function parseRoute(hash: string): Route {
  const parts = hash.replace(/^#?\/?/, "").split("/").map(decode);
  const [place, first, second, third] = parts;
  if (place === "node" && first) return { place: "node", node: first, tab: second || "summary" };
  if (place === "guest" && first && second) return { place: "guest", id: `${first}/${second}`, tab: third || "summary" };
  if (place === "storage" && first && second) return { place: "storage", node: first, storage: second, tab: third || "summary" };
  if (place === "pool" && first) return { place: "pool", pool: first, tab: second || "summary" };
  return { place: "datacenter", tab: (place === "datacenter" && first) || "summary" };
}

export function formatRoute(route: Route): string {
  if (route.place === "node") return `#/node/${encodeURIComponent(route.node)}/${route.tab}`;
  if (route.place === "guest") return `#/guest/${route.id}${route.tab === "summary" ? "" : `/${route.tab}`}`;
  if (route.place === "storage") return `#/storage/${encodeURIComponent(route.node)}/${encodeURIComponent(route.storage)}/${route.tab}`;
  // The names of nested pools contain slashes
  if (route.place === "pool") return `#/pool/${encodeURIComponent(route.pool)}/${route.tab}`;
  return `#/datacenter/${route.tab}`;
}

/** The ID that /cluster/resources gives the route's object. */
export function resourceId(route: Route): string {
  if (route.place === "node") return `node/${route.node}`;
  if (route.place === "storage") return `storage/${route.node}/${route.storage}`;
  if (route.place === "pool") return `/pool/${route.pool}`;
  return route.place === "guest" ? route.id : "datacenter";
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
