/* The address of a console in a window of its own: the console's usual route, with a marker in the query. */

import type { Kind } from "../logic/guest";
import { formatRoute } from "../logic/route";

const MARKER = "?window=console";

export function isConsoleWindow(): boolean {
  return location.search === MARKER;
}

/** Open a guest's console, or without `vmid` a shell on the node. False if the browser blocks the window. */
export function openConsoleWindow(node: string, vmid?: string, kind: Kind = "qemu"): boolean {
  const route = formatRoute(vmid === undefined ? { place: "node", node, tab: "shell" } : { place: "guest", id: `${kind}/${vmid}`, tab: "console" });
  // A guest has one window; a node can have many shells
  const opened = open(`${location.pathname}${MARKER}${route}`, vmid === undefined ? "_blank" : `console-${vmid}`, "popup,width=1040,height=840");
  opened?.focus();
  return opened !== null;
}
