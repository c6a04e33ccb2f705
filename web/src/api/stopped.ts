import type { Resource } from "./model";

/** Complete a list that lacks the stopped guests, in the server's order: pools, guests by ID, the rest. */
export function withStoppedGuests(fresh: readonly Resource[], earlier: readonly Resource[]): Resource[] {
  const isGuest = (each: Resource): boolean => each.vmid !== undefined;
  const guests = [...fresh.filter(isGuest), ...earlier.filter((each) => isGuest(each) && each.status === "stopped")];
  guests.sort((one, other) => (one.vmid ?? 0) - (other.vmid ?? 0));
  const pools = fresh.filter((each) => each.type === "pool");
  return [...pools, ...guests, ...fresh.filter((each) => each.type !== "pool" && !isGuest(each))];
}
