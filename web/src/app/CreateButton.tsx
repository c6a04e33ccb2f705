/* The header's "Create VM" button, for users who can create one. */

import { Button } from "@patternfly/react-core";
import PlusIcon from "@patternfly/react-icons/dist/esm/icons/plus-icon";
import { Suspense, useState, type ReactElement } from "react";

import { useLive } from "../api/live";
import { mayCreateGuest, useRights } from "../api/rights";
import { nodeForNewGuest } from "../logic/tree";
import { Boundary } from "../shared/Boundary";
import { lazy } from "../shared/lazy";
import { useRoute } from "./useRoute";

const CreateDialog = lazy(async () => ({ default: (await import("../guest/CreateDialog")).CreateDialog }));

export function CreateButton(): ReactElement {
  const live = useLive();
  const route = useRoute();
  const rights = useRights();
  const [opened, setOpened] = useState<{ node: string; pool?: string }>();
  const node = nodeForNewGuest(route, live.members, live.resources);
  const close = (): void => setOpened(undefined);
  return (
    <>
      {node !== undefined && mayCreateGuest(rights, live.resources) && (
        <Button
          variant="secondary"
          icon={<PlusIcon />}
          aria-label="Create VM"
          className="q-head-button"
          onClick={() => setOpened(route.place === "pool" ? { node, pool: route.pool } : { node })}
        >
          Create VM
        </Button>
      )}
      {opened && (
        <Boundary what="The dialog" onClose={close}>
          <Suspense fallback={null}>
            <CreateDialog {...opened} onClose={close} />
          </Suspense>
        </Boundary>
      )}
    </>
  );
}
