import { expect, it } from "vitest";

import { healthOf, osdsOf } from "../src/logic/ceph";

it("sorts health checks by severity and leaves out muted ones", () => {
  const checks = {
    OSD_FULL: { severity: "HEALTH_ERR", summary: { message: "1 full osd(s)" } },
    OSD_DOWN: { severity: "HEALTH_WARN", summary: { message: "1 osds down" } },
    MON_DISK_LOW: { severity: "HEALTH_WARN", muted: true },
  };
  expect(healthOf({ health: { status: "HEALTH_ERR", checks } })).toEqual({ word: "error", tone: "danger", errors: ["1 full osd(s)"], warnings: ["1 osds down"] });
  expect(healthOf({}).word).toBe("unknown");
});

it("lists an OSD once, even if it is below two roots", () => {
  const host = { type: "host", children: [{ type: "osd", id: 0 }, { type: "osd", id: 1 }] };
  expect(osdsOf({ children: [{ children: [host] }, { children: [host] }] }).map((osd) => osd.id)).toEqual([0, 1]);
});
