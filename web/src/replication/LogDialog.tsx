/* The log of a replication job's last run; it follows a run that is in progress. */

import { Modal, ModalBody, ModalHeader, Spinner } from "@patternfly/react-core";
import type { ReactElement } from "react";

import { usePolled } from "../api/hooks";
import { Failure } from "../shared/Failure";
import { useFocusBack } from "../shared/useFocusBack";

export function LogDialog({ node, id, onClose }: { node: string; id: string; onClose: () => void }): ReactElement {
  useFocusBack();
  const { data, failure } = usePolled("/nodes/{node}/replication/{id}/log", { node, id, limit: 0 }, 2);
  const title = `Last run of job ${id}`;
  return (
    <Modal isOpen variant="large" onClose={onClose} aria-label={title}>
      <ModalHeader title={title} />
      <ModalBody>
        <Failure failure={failure} title="The log could not be read" />
        {data === undefined && !failure && <Spinner size="lg" aria-label="Loading the log" />}
        {data?.length === 0 && <p>The job has not run on {node} yet.</p>}
        {data !== undefined && data.length > 0 && (
          <pre className="q-log" role="group" aria-label="Log" tabIndex={0}>
            {data.map(({ t }) => t).join("\n")}
          </pre>
        )}
      </ModalBody>
    </Modal>
  );
}
