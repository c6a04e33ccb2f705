import { describe, expect, it } from "vitest";

import type { Resource } from "../src/api/model";
import { listGuests, planBulk } from "../src/logic/bulk";
import { formatRoute, parseRoute, resourceId } from "../src/logic/route";
import { RENDER_ALL_UP_TO, rowWindow } from "../src/logic/rowWindow";
import { filterResources, search } from "../src/logic/search";
import { nodeForNewGuest, treeItems } from "../src/logic/tree";

const vm = (vmid: number, more: Partial<Resource> = {}): Resource => ({ id: `qemu/${vmid}`, type: "qemu", vmid, node: "n1", status: "stopped", ...more });

const RESOURCES: Resource[] = [
  { id: "/pool/dev/web", type: "pool", pool: "dev/web" },
  vm(100, { name: "db", tags: "prod;web", status: "running" }),
  vm(101, { name: "Web-1", tags: "production", node: "n10", pool: "dev/web" }),
  vm(1000, { name: "web", template: 1 }),
  { id: "node/n1", type: "node", node: "n1", status: "offline" },
  { id: "node/n10", type: "node", node: "n10", status: "online" },
  { id: "storage/n1/local", type: "storage", node: "n1", storage: "local", status: "available", disk: 1, maxdisk: 4 },
  { id: "network/n1/zone/localnetwork", type: "network", node: "n1" },
];

describe("search", () => {
  const ids = (query: string): string[] => search(RESOURCES, query, 20).best.map(({ id }) => id);

  it("ranks exact names before prefixes, parts and other fields", () => {
    expect(ids("WEB")).toEqual(["qemu/1000", "qemu/101", "/pool/dev/web", "qemu/100"]);
    expect(ids("100")).toEqual(["qemu/100", "qemu/1000"]);
    expect(ids("n1").slice(0, 2)).toEqual(["node/n1", "node/n10"]);
    expect(ids("local")).toEqual(["storage/n1/local"]);
  });

  it("requires every word, and matches qualified words exactly", () => {
    expect(ids("prod")).toEqual(["qemu/100", "qemu/101"]);
    expect(ids("tag:prod")).toEqual(["qemu/100"]);
    expect(ids("web node:n1")).toEqual(["qemu/1000", "qemu/100"]);
    expect(ids("state:stopped")).toEqual(["qemu/101"]);
  });

  it("takes special characters as text", () => {
    expect([ids(".*"), ids("("), ids("constructor:x"), ids("  ")]).toEqual([[], [], [], []]);
    expect(filterResources(RESOURCES, " ")).toBe(RESOURCES);
  });

  it("finds an exact match behind more weak ones than it shows", () => {
    const many = [...Array.from({ length: 50 }, (_, index) => vm(200 + index, { name: `db-${index}` })), vm(900, { name: "db" })];
    const { best, total } = search(many, "db", 5);
    expect([best[0]?.vmid, best.length, total]).toEqual([900, 5, 51]);
  });
});

describe("bulk actions", () => {
  const guests = [vm(100), vm(101, { status: "running", node: "n2" }), vm(102, { template: 1 }), vm(103, { type: "lxc" }), vm(104, { status: "unknown" }), vm(105)];
  const may = (path: string): boolean => path !== "/vms/105";
  const vmids = (groups: Map<string, Resource[]>): object => Object.fromEntries([...groups].map(([key, group]) => [key, group.map(({ vmid }) => vmid)]));

  it("give a reason for each guest that they skip", () => {
    const { byNode, skipped } = planBulk("start", guests, may);
    expect(vmids(byNode)).toEqual({ n1: [100, 103] });
    expect(vmids(skipped)).toEqual({ "already started": [101], template: [102], "state unknown": [104], "no permission": [105] });
  });

  it("send nothing to a node without affected guests", () => {
    expect(vmids(planBulk("shutdown", guests, may).byNode)).toEqual({ n2: [101] });
    expect(vmids(planBulk("migrate", guests, may, "n2").byNode)).toEqual({ n1: [100, 102, 103] });
  });

  it("shorten long lists", () => {
    expect(listGuests(guests, 2)).toBe("100, 101 and 4 more");
  });
});

describe("the tree", () => {
  it("lists storages below their node and pools last, each with a route that leads back to it", () => {
    const items = treeItems([], RESOURCES);
    expect(items.map(({ kind }) => kind)).toEqual(["datacenter", "node", "guest", "template", "storage", "node", "guest", "pool"]);
    expect(items[4]?.word).toBe("25 % used");
    expect(items.map(({ route }) => resourceId(parseRoute(formatRoute(route))))).toEqual(items.map(({ id }) => id));
  });

  it("proposes no offline node for a new VM", () => {
    expect(nodeForNewGuest(parseRoute("#/node/n1"), [], RESOURCES)).toBe("n10");
  });

  it("renders a short list whole, and of a long one the rows in view and the pinned ones", () => {
    expect(rowWindow(RENDER_ALL_UP_TO, 100, 20)).toHaveLength(RENDER_ALL_UP_TO);
    const rows = rowWindow(10_000, 5000, 20, [-1, 3, 5001]);
    expect([rows[0], rows[1], rows.at(-1), rows.length]).toEqual([3, 4990, 5029, 41]);
  });

  it("renders the end of a list that shrank below the scroll position", () => {
    expect(rowWindow(200, 5000, 20).at(-1)).toBe(199);
  });
});
