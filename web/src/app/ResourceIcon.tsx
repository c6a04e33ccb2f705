/* The symbol before a resource's name: a state dot, or an icon for what does not run. */

import CopyIcon from "@patternfly/react-icons/dist/esm/icons/outlined-copy-icon";
import DatabaseIcon from "@patternfly/react-icons/dist/esm/icons/database-icon";
import FolderIcon from "@patternfly/react-icons/dist/esm/icons/outlined-folder-icon";
import type { ReactElement } from "react";

import type { TreeItem } from "../logic/tree";

const ICONS: Partial<Record<TreeItem["kind"], typeof CopyIcon>> = { template: CopyIcon, storage: DatabaseIcon, pool: FolderIcon };

export function ResourceIcon({ item }: { item: TreeItem }): ReactElement {
  const Icon = ICONS[item.kind];
  return (
    <span className="q-resource-icon" aria-hidden="true">
      {Icon ? <Icon /> : <span className={`q-dot q-dot-${item.state}`} />}
    </span>
  );
}
