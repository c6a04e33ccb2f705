/* The tabs of one node. Any node's page serves them: requests go on to the node that is meant. */

import { Spinner, Tab, Tabs, TabTitleText, Title } from "@patternfly/react-core";
import { Suspense, type ReactElement } from "react";

import { stateOf, type Live } from "../api/live";
import { useRights } from "../api/rights";
import { may } from "../api/session";
import { go } from "../app/useRoute";
import { isRemoved } from "../logic/tree";
import { Boundary } from "../shared/Boundary";
import { lazy } from "../shared/lazy";
import { NodeState } from "../shared/Status";
import { TakeOver } from "../shared/TakeOver";
import { useTabInView } from "../shared/useTabInView";
import Summary from "./NodeSummary";
import { Power } from "./Power";

const Network = lazy(() => import("./Network"));
const Firewall = lazy(() => import("../firewall/Firewall"));
const Disks = lazy(() => import("../storage/Disks"));
const Ceph = lazy(() => import("../ceph/Ceph"));
const Replication = lazy(() => import("../replication/Replication"));
const Services = lazy(() => import("./Services"));
const History = lazy(() => import("./TaskHistory"));
const SystemLog = lazy(() => import("./SystemLog"));
const Shell = lazy(() => import("./Shell"), true);
const Updates = lazy(() => import("./Updates"));
const Certificates = lazy(() => import("./Certificates"));

export default function NodePage({ node, tab, live }: { node: string; tab: string; live: Live }): ReactElement {
  const member = live.members.find((entry) => entry.name === node);
  const rights = useRights();
  const tabs: [key: string, label: string, show: () => ReactElement][] = [
    ["summary", "Summary", () => <Summary node={node} />],
    ["network", "Network", () => <Network node={node} />],
    ["firewall", "Firewall", () => <Firewall key={node} place={{ level: "node", node }} />],
    ["disks", "Disks", () => <Disks node={node} />],
    ["ceph", "Ceph", () => <Ceph node={node} />],
    ["replication", "Replication", () => <Replication key={node} live={live} node={node} />],
    ["services", "Services", () => <Services node={node} />],
    ["tasks", "Task History", () => <History node={node} />],
    ["certificates", "Certificates", () => <Certificates node={node} />],
  ];
  if (rights.on(`/nodes/${node}`, "Sys.Modify")) tabs.splice(-2, 0, ["updates", "Updates", () => <Updates node={node} />]);
  if (may("nodes", "Sys.Syslog")) tabs.splice(-1, 0, ["syslog", "System Log", () => <SystemLog node={node} />]);
  if (may("nodes", "Sys.Console")) tabs.splice(1, 0, ["shell", "Shell", () => <Shell node={node} />]);
  const present = tabs.find(([key]) => key === tab) ?? tabs[0];
  useTabInView(present?.[0]);
  if (live.ready && isRemoved(node, live.members, live.resources)) return <Removed node={node} live={live} />;
  return (
    <>
      <div className="q-heading">
        <Title headingLevel="h1" size="xl">
          Node {node}
        </Title>
        {member && <NodeState status={stateOf(live, node)} />}
        <Power node={node} live={live} />
      </div>
      <Tabs
        activeKey={present?.[0]}
        onSelect={(_, key) => go({ place: "node", node, tab: String(key) })}
        aria-label={`Node ${node}`}
        component="nav"
      >
        {tabs.map(([key, label]) => (
          <Tab key={key} eventKey={key} tabContentId="tab-content" href={`#/node/${encodeURIComponent(node)}/${key}`} title={<TabTitleText>{label}</TabTitleText>} />
        ))}
      </Tabs>
      <div className="q-tab" id="tab-content">
        <Boundary place={present?.[0]} what={`The tab ${present?.[1]}`}>
          <Suspense fallback={<Spinner className="q-waiting" aria-label="Loading the tab" />}>{present?.[2]()}</Suspense>
        </Boundary>
      </div>
    </>
  );
}

/** Nobody answers for it any more; its guests can be taken over. */
function Removed({ node, live }: { node: string; live: Live }): ReactElement {
  const guest = live.resources.find((resource) => resource.node === node && resource.vmid !== undefined);
  return (
    <>
      <Title headingLevel="h1" size="xl">
        Node {node}
      </Title>
      <div className="q-tab">
        <TakeOver guest={guest} live={live} />
      </div>
    </>
  );
}
