/* The Firewall tab of the datacenter, a node or a guest. */

import type { ReactElement } from "react";

import { useRights } from "../api/rights";
import { useRoute } from "../app/useRoute";
import { useOnlineNodes } from "../guest/create/usePlacement";
import { TabRow } from "../shared/PageTabs";
import { Log } from "./Log";
import { Aliases, Groups, IpSets } from "./Names";
import { Options } from "./Options";
import { Rules } from "./Rules";
import { useFirewall, type Place, type Scope } from "./scope";
import { Simulate } from "./Simulate";
import { Status, Trial } from "./State";

/** Short, because the time left counts down. */
const TRIAL_SECONDS = 2;

export default function Firewall({ place }: { place: Place }): ReactElement {
  const { level } = place;
  const rights = useRights();
  const { tab: wanted } = useRoute();
  const node = useOnlineNodes().find((name) => rights.on(`/nodes/${name}`, "Sys.Audit"));
  // Every node reads the cluster's file, so any of them can report its problems
  const status = useFirewall(level !== "cluster" ? place : node === undefined ? undefined : { level: "node", node }, "status", {}, 30);
  const options = useFirewall(place, "options");
  const trial = useFirewall(level === "guest" ? undefined : place, "trial", {}, TRIAL_SECONDS);
  const path = place.level === "guest" ? `/vms/${place.vmid}` : place.level === "node" ? `/nodes/${place.node}` : "/";
  const scope: Scope = {
    place,
    level,
    mayChange: rights.on(path, level === "guest" ? "VM.Config.Network" : "Sys.Modify"),
    onChange: () => [status, options, trial].forEach(({ reload }) => reload()),
  };
  const parts: [key: string, label: string, isOffered: boolean, show: () => ReactElement][] = [
    ["firewall", "Rules", true, () => <Rules scope={scope} />],
    ["firewall-options", "Options", true, () => <Options scope={scope} options={options} />],
    ["firewall-groups", "Security groups", level === "cluster", () => <Groups scope={scope} />],
    ["firewall-aliases", "Aliases", level !== "node", () => <Aliases scope={scope} />],
    ["firewall-sets", "IP sets", level !== "node", () => <IpSets scope={scope} />],
    ["firewall-test", "Test", true, () => <Simulate place={place} />],
    ["firewall-log", "Log", level !== "cluster" && rights.on(path, level === "guest" ? "VM.Console" : "Sys.Syslog"), () => <Log place={place} />],
  ];
  const offered = parts.filter(([, , isOffered]) => isOffered);
  const part = offered.find(([key]) => key === wanted) ?? offered[0];
  return (
    <>
      <TabRow isSubtab label="Firewall" tabs={offered.map(([key, label]) => ({ key, label }))} selected={part?.[0]} />
      <div className="q-stack">
        <Trial scope={scope} trial={trial} />
        <Status place={place} status={status} />
        {/* The end of a trial may have replaced what is shown */}
        <div className="q-stack" key={trial.data?.pending ? "trial" : ""}>
          {part?.[3]()}
        </div>
      </div>
    </>
  );
}
