/* A replication job as the cluster lists it, with its guest and the status from the guest's node. */

import type { Resource } from "../api/model";
import type { ResultOf } from "../api/operations";

export type Job = ResultOf<"GET", "/cluster/replication">[number];
export type Status = ResultOf<"GET", "/nodes/{node}/replication">[number];

export interface Row {
  job: Job;
  guest: Resource | undefined;
  status: Status | undefined;
}
