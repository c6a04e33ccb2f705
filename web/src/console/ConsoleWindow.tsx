/* The page of a window that shows only a console. */

import { Spinner } from "@patternfly/react-core";
import { Suspense, useEffect, type ReactElement } from "react";

import { useLive } from "../api/live";
import { useRoute } from "../app/useRoute";
import { lazy } from "../shared/lazy";

const Console = lazy(() => import("../guest/Console"));
const Shell = lazy(() => import("../node/Shell"), true);

export default function ConsoleWindow(): ReactElement {
  const route = useRoute();
  const live = useLive();
  // From the live resources, so that the console follows a migration
  const guest = route.place === "guest" ? live.resources.find(({ id }) => id === route.id) : undefined;
  const title = route.place === "node" ? `Shell on ${route.node}` : guest ? `${guest.type === "lxc" ? "Container" : "VM"} ${guest.vmid ?? ""}${guest.name ? ` (${guest.name})` : ""}` : "Console";
  useEffect(() => {
    document.title = `${title} - quorate`;
  }, [title]);
  return (
    <main className="q-console-window">
      <h1 className="pf-v6-screen-reader">{title}</h1>
      <Suspense fallback={<Spinner className="q-waiting" aria-label="Loading the console" />}>
        {route.place === "node" && <Shell key={route.node} node={route.node} />}
        {guest && <Console key={guest.id} guest={guest} />}
        {route.place !== "node" && !guest && <p>{live.unread.has("resources") ? "Loading …" : "This guest does not exist, or you may not see it."}</p>}
      </Suspense>
    </main>
  );
}
