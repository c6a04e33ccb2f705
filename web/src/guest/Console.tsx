/* A guest's console: a terminal for a container and for a VM whose display is its serial port, else the VM's screen. */

import { Spinner } from "@patternfly/react-core";
import { Suspense, type ReactElement } from "react";

import { usePolled } from "../api/hooks";
import type { Resource } from "../api/model";
import { isOn, kindOf, nounOf } from "../logic/guest";
import { Failure } from "../shared/Failure";
import { lazy } from "../shared/lazy";

const Display = lazy(() => import("./Display"), true);
const Shell = lazy(() => import("../node/Shell"), true);

export default function Console({ guest }: { guest: Resource }): ReactElement {
  const node = guest.node ?? "";
  const vmid = String(guest.vmid);
  const kind = kindOf(guest);
  const config = usePolled(`/nodes/{node}/${kind}/{vmid}/config`, { node, vmid, current: true });
  if (!isOn(guest.status)) return <p>The {nounOf(kind)} does not run. Start it to see its console.</p>;
  if (!config.data) {
    return config.failure ? <Failure failure={config.failure} title="The configuration could not be read" /> : <Spinner aria-label="Loading the console" />;
  }
  const display = config.data["vga"];
  const isTerminal = kind === "lxc" || (typeof display === "string" && display.startsWith("serial"));
  return (
    <Suspense fallback={<Spinner aria-label="Loading the console" />}>
      {isTerminal ? <Shell key={node} node={node} vmid={vmid} kind={kind} /> : <Display key={node} node={node} vmid={vmid} label={`VM ${vmid}`} />}
    </Suspense>
  );
}
