/* The header's buttons that create a VM or a container, for users who can. */

import { Button } from "@patternfly/react-core";
import PlusIcon from "@patternfly/react-icons/dist/esm/icons/plus-icon";
import CubeIcon from "@patternfly/react-icons/dist/esm/icons/cube-icon";
import { Suspense, useState, type ReactElement } from "react";

import { useLive } from "../api/live";
import { mayCreateGuest, useRights } from "../api/rights";
import { nodeForNewGuest } from "../logic/tree";
import { Boundary } from "../shared/Boundary";
import { lazy } from "../shared/lazy";
import { useRoute } from "./useRoute";

const CreateDialog = lazy(async () => ({ default: (await import("../guest/CreateDialog")).CreateDialog }));
const CreateContainerDialog = lazy(() => import("../container/CreateDialog"));
const BUTTONS = [
  { label: "Create VM", Icon: PlusIcon, Dialog: CreateDialog },
  { label: "Create container", Icon: CubeIcon, Dialog: CreateContainerDialog },
];

export function CreateButton(): ReactElement {
  const live = useLive();
  const route = useRoute();
  const rights = useRights();
  const [opened, setOpened] = useState<{ Dialog: (typeof BUTTONS)[number]["Dialog"]; node: string; pool: string | undefined }>();
  const node = nodeForNewGuest(route, live.members, live.resources);
  const close = (): void => setOpened(undefined);
  return (
    <>
      {node !== undefined &&
        mayCreateGuest(rights, live.resources) &&
        BUTTONS.map(({ label, Icon, Dialog }) => (
          <Button
            key={label}
            variant="secondary"
            icon={<Icon />}
            aria-label={label}
            className="q-head-button"
            onClick={() => setOpened({ Dialog, node, pool: route.place === "pool" ? route.pool : undefined })}
          >
            {label}
          </Button>
        ))}
      {opened && (
        <Boundary what="The dialog" onClose={close}>
          <Suspense fallback={null}>
            <opened.Dialog node={opened.node} pool={opened.pool} onClose={close} />
          </Suspense>
        </Boundary>
      )}
    </>
  );
}
