/* The storages that are unavailable or fullest. */

import { Card, CardBody, CardTitle } from "@patternfly/react-core";
import type { ReactElement } from "react";

import type { Live } from "../api/live";
import { Sign } from "../health/Sign";
import { bytes } from "../logic/format";
import { storagesByUrgency, usedShare } from "../logic/overview";
import { formatRoute } from "../logic/route";
import { resourceItem } from "../logic/tree";

const SHOWN = 4;

export function StorageCard({ live }: { live: Live }): ReactElement {
  const storages = storagesByUrgency(live.resources);
  return (
    <Card isCompact>
      <CardTitle component="h2">Storage</CardTitle>
      <CardBody>
        {storages.length === 0 && <p className="q-subtle">{live.unread.has("resources") ? "Unknown" : "None that you can see."}</p>}
        {storages.slice(0, SHOWN).map((storage) => {
          const { route, word, state } = resourceItem(storage);
          const isAvailable = usedShare(storage) !== undefined;
          return (
            <p key={storage.id} className="q-storage-usage">
              <a className="q-one-line" href={formatRoute(route)}>
                {storage.shared && isAvailable ? storage.storage : `${storage.storage} on ${storage.node}`}
              </a>
              <span title={isAvailable ? `${bytes(storage.disk)} of ${bytes(storage.maxdisk)}` : storage.reason}>
                {state === "bad" && <Sign state="error" />} {word}
              </span>
            </p>
          );
        })}
        {storages.length > SHOWN && <a href="#/datacenter/storage">{storages.length - SHOWN} more</a>}
      </CardBody>
    </Card>
  );
}
