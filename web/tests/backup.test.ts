import { describe, expect, it } from "vitest";

import { describeRetention, describeSelection, jobForm, jobParameters, nodesOf, runParameters, writeRetention } from "../src/logic/backup";

const JOB = {
  id: "nightly",
  type: "vzdump",
  schedule: "21:00",
  all: 1,
  exclude: "900",
  storage: "nas",
  compress: "1",
  script: "/usr/local/bin/hook",
  "exclude-path": ["/tmp", "/var/cache"],
  "prune-backups": { "keep-daily": "7", "keep-last": 2 },
  "next-run": 1,
};

describe("a backup job's form", () => {
  it("sends nothing if nothing was changed", () => {
    expect(jobParameters(jobForm(JOB), JOB)).toEqual({});
  });

  it("replaces the old kind of selection", () => {
    const form = { ...jobForm(JOB), selection: "listed" as const, guests: new Set(["1000", "200"]) };
    expect(jobParameters(form, JOB)).toEqual({ vmid: "200,1000", delete: "all,exclude" });
  });

  it("starts with all guests, compressed, and without retention of its own", () => {
    expect(jobParameters({ ...jobForm(), storage: "nas" })).toEqual({
      schedule: "02:00",
      storage: "nas",
      all: "1",
      mode: "snapshot",
      compress: "zstd",
      "notes-template": "{{guestname}}",
      enabled: "1",
    });
  });

  it("keeps keep-all until a rule replaces it", () => {
    expect(writeRetention({ "keep-all": "1", "keep-last": "" })).toBe("keep-all=1");
    expect(writeRetention({ "keep-all": "1", "keep-last": " 3" })).toBe("keep-last=3");
  });
});

describe("a backup job", () => {
  it("is described in words", () => {
    expect(describeSelection({ ...JOB, node: "n1" })).toBe("All except 900 on n1");
    expect(describeRetention(JOB["prune-backups"])).toBe("last 2, 7 daily");
    expect(describeRetention("keep-all=1")).toBe("all");
  });

  it("runs now with all its options", () => {
    expect(runParameters(JOB)).toEqual({
      all: 1,
      exclude: "900",
      storage: "nas",
      compress: "1",
      script: "/usr/local/bin/hook",
      "exclude-path": ["/tmp", "/var/cache"],
      "prune-backups": "keep-daily=7,keep-last=2",
    });
  });

  it("runs only on the nodes of its guests", () => {
    const guests = [{ vmid: 100, node: "n1", pool: "dev" }, { vmid: 900, node: "n2" }, { node: "n3" }];
    expect(nodesOf(JOB, guests)).toEqual(["n1"]);
    expect(nodesOf({ id: "a", vmid: "900" }, guests)).toEqual(["n2"]);
    expect(nodesOf({ id: "a", pool: "dev", node: "n2" }, guests)).toEqual([]);
  });
});
