import { describe, expect, it } from "vitest";

import { formatOn, lackOf, powerActions } from "../src/logic/guest";

const titles = (guest: Parameters<typeof powerActions>[0]): string[] => powerActions(guest).map((action) => action.title);

describe("what a guest can be told", () => {
  it("depends on its state", () => {
    expect(titles({ status: "stopped" })).toEqual(["Start"]);
    expect(titles({ status: "running" })).toEqual(["Shut down", "Reboot", "Pause", "Suspend to disk", "Stop", "Reset"]);
    expect(titles({ status: "paused" })).toEqual(["Resume", "Stop", "Reset"]);
    expect(titles({ status: "stopped", lock: "suspended" })).toEqual(["Resume"]);
    expect(titles({ status: "stopped", template: 1 })).toEqual([]);
    expect(titles({ status: "unknown" })).toEqual([]);
    // In QEMU's words: a full storage, a crash of the guest, a guest that sleeps
    for (const status of ["io-error", "internal-error", "suspended"]) expect(titles({ status })).toEqual(["Resume", "Stop", "Reset"]);
  });
});

it("a new disk can have snapshots where it is a file", () => {
  expect([formatOn("dir"), formatOn("nfs"), formatOn("zfspool"), formatOn(undefined)]).toEqual(["qcow2", "qcow2", "", ""]);
});

it("says what a node lacks", () => {
  expect(lackOf({ unavailable_storages: ["nas", "san"] })).toBe("no storage nas, san");
  expect(lackOf({ offline: 1, unavailable_storages: ["nas"] })).toBe("offline; no storage nas");
  expect(lackOf({ "unavailable-resources": ["hostpci0"] })).toBe("no mapped device for hostpci0");
  const blockers = [{ sid: "vm:101", cause: "resource-affinity" }, { sid: "vm:100", cause: "node-affinity" }];
  expect(lackOf({ "blocking-ha-resources": blockers })).toBe("an HA rule keeps it apart from vm:101; an HA rule keeps vm:100 off it");
});
