/* What the user may do, so that nobody gets a button that the server refuses. */

import { get } from "./client";
import type { Resource, User } from "./model";
import { current } from "./session";
import { sharedRead } from "./sharedRead";

type Privileges = Readonly<Record<string, number>>;
type Own = Readonly<Record<string, Privileges>>;

interface Rights {
  /** Whether the user has the privilege on `path`. */
  on: (path: string, privilege: string) => boolean;
  /** Whether the user has it on `path` or on something below. */
  within: (path: string, privilege: string) => boolean;
  /** The paths with rules of their own that grant the privilege. */
  pathsWith: (privilege: string) => string[];
  /** False until the server has said it: nothing is allowed then. */
  isKnown: boolean;
}

const useOwn = sharedRead((signal) => get("/access/permissions", { "all-paths": true }, { signal }), { periodMs: 15_000, topics: ["access"] });

export function useRights(): Rights {
  const { data, failure } = useOwn();
  const own = (data ?? {}) as Own;
  return {
    on: (path, privilege) => hasOn(own, path, privilege),
    within: (path, privilege) => has(own, path, privilege),
    pathsWith: (privilege) => Object.keys(own).filter((path) => hasOn(own, path, privilege)),
    isKnown: data !== undefined || failure !== undefined,
  };
}

/** Whether the user may allocate any VMID, one in a pool, or a particular one that is not in use. */
export function mayCreateGuest(rights: Rights, resources: readonly Resource[]): boolean {
  if (rights.on("/vms", "VM.Allocate") || rights.within("/pool", "VM.Allocate")) return true;
  const used = new Set(resources.map(({ vmid }) => `/vms/${vmid}`));
  return rights.pathsWith("VM.Allocate").some((path) => isBelow(path, "/vms") && !used.has(path));
}

/** NAT reaches all networks of the node, so it needs the privilege for all of them. */
export function mayUseNat(rights: Rights): boolean {
  return rights.on("/sdn/zones/localnetwork", "SDN.Use");
}

/** Whether the user may change another one, or what belongs to it: by one of its groups; root@pam only itself. */
export function mayChangeUser(rights: Rights, { userid, groups }: Pick<User, "userid" | "groups">): boolean {
  const places = ["", ...(groups ?? "").split(",").filter(Boolean).map((group) => `/${group}`)];
  return (
    (userid !== "root@pam" || current()?.username === userid) &&
    places.some((group) => rights.on(`/access/groups${group}`, "User.Modify"))
  );
}

/** Whether the user has the privilege on `path`, or on something below it. False until it is known. */
export function useMay(path: string, privilege: string): boolean {
  return useRights().within(path, privilege);
}

/** `own`: privileges by path, of each path that has rules of its own; 1: also for what lies below it. */
export function has(own: Own, path: string, privilege: string): boolean {
  return hasOn(own, path, privilege) || Object.entries(own).some(([where, given]) => given[privilege] !== undefined && isBelow(where, path));
}

/** The rules nearest to `path` replace those above them: with none of the privileges, nothing is allowed. Where
 * all are for the path alone, what lies below keeps what comes from above. */
export function hasOn(own: Own, path: string, privilege: string): boolean {
  const here = own[path];
  if (here) return here[privilege] !== undefined;
  for (let above = path; above.length > 1; ) {
    above = above.slice(0, Math.max(1, above.lastIndexOf("/")));
    const given = own[above];
    if (given && (Object.values(given).length === 0 || Object.values(given).includes(1))) return given[privilege] === 1;
  }
  return false;
}

function isBelow(path: string, other: string): boolean {
  return path !== other && path.startsWith(other === "/" ? "/" : `${other}/`);
}
