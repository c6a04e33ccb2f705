/* "Manage HA" of a guest: reads whether it is managed, then shows the dialog of its resource. */

import { Spinner } from "@patternfly/react-core";
import type { ReactElement } from "react";

import { useHaStatus } from "../api/haStatus";
import { refresh } from "../api/live";
import { Failure } from "../shared/Failure";
import { FormDialog } from "../shared/FormDialog";
import { ResourceDialog } from "./ResourceDialog";

export default function ManageGuestDialog({ sid, onClose }: { sid: string; onClose: () => void }): ReactElement {
  const status = useHaStatus(0);
  if (!status.data) {
    return (
      <FormDialog title={`Manage HA of ${sid}`} submitLabel="OK" canSubmit={false} onSubmit={() => Promise.resolve("stay")} onClose={onClose}>
        {() => (status.failure ? <Failure failure={status.failure} title="The HA status could not be read" /> : <Spinner size="lg" aria-label="Loading the HA status" />)}
      </FormDialog>
    );
  }
  const close = (): void => {
    refresh("resources");
    onClose();
  };
  return <ResourceDialog sid={sid} entry={status.data.find((entry) => entry.sid === sid && entry.state !== "deleting")} canRemove onClose={close} />;
}
