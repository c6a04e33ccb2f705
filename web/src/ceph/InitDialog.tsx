/* Creates Ceph's configuration and the first monitor. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { useTasks } from "../app/tasksContext";
import { TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

export function InitDialog({ node, onClose }: { node: string; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [network, setNetwork] = useState("");
  const [clusterNetwork, setClusterNetwork] = useState("");
  return (
    <FormDialog
      title="Set up Ceph"
      description={`This creates the configuration, and the first monitor on ${node}.`}
      submitLabel="Set up"
      canSubmit={network.trim() !== ""}
      fields={["network", "cluster-network"]}
      onSubmit={async () => {
        await change("POST", "/nodes/{node}/ceph/init", { node, network: network.trim(), "cluster-network": clusterNetwork.trim() || undefined });
        tasks.open(await change("POST", "/nodes/{node}/ceph/mon/{monid}", { node, monid: node }));
        return undefined;
      }}
      onClose={onClose}
    >
      {(faults) => (
        <>
          <TextField label="Public network" value={network} onChange={setNetwork} isRequired autoFocus placeholder="10.10.10.0/24" fault={faults["network"]} hint="Use another network than Corosync's." />
          <TextField label="Cluster network" value={clusterNetwork} onChange={setClusterNetwork} fault={faults["cluster-network"]} hint="For replication between OSDs. Empty: the public network." />
        </>
      )}
    </FormDialog>
  );
}
