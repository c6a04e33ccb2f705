/* The progress of a storage's uploads and downloads, and how they ended. */

import { Alert, AlertActionCloseButton, AlertActionLink, Button } from "@patternfly/react-core";
import type { ReactElement } from "react";

import { useTasks } from "../app/tasksContext";
import { dismiss, type Transfer } from "./transfers";

const OUTCOMES = {
  done: { variant: "success", text: "finished" },
  failed: { variant: "danger", text: "failed" },
  cancelled: { variant: "info", text: "cancelled" },
} as const;

export function TransferList({ transfers }: { transfers: readonly Transfer[] }): ReactElement {
  const tasks = useTasks();
  return (
    <>
      {transfers.map(({ id, kind, filename, state, progress, problem, upid, cancel }) => {
        const title = `${kind} of ${filename}`;
        if (state === "running") {
          return (
            <div key={id} className="q-transfer">
              <strong>{title}</strong>
              <progress aria-label={title} max={1} value={progress.fraction} />
              <span className="q-subtle">{problem ?? progress.text}</span>
              <Button variant="secondary" size="sm" aria-label={`Cancel: ${title}`} isDisabled={!cancel} onClick={cancel}>
                Cancel
              </Button>
            </div>
          );
        }
        return (
          <Alert
            key={id}
            isInline
            component="p"
            role={state === "failed" ? "alert" : "status"}
            variant={OUTCOMES[state].variant}
            title={`${title} ${OUTCOMES[state].text}`}
            className="q-failure"
            actionClose={<AlertActionCloseButton aria-label={`Dismiss: ${title}`} onClose={() => dismiss(id)} />}
            actionLinks={state === "failed" && upid && <AlertActionLink onClick={() => tasks.open(upid)}>Show log</AlertActionLink>}
          >
            {problem && <p className="q-message">{problem}</p>}
          </Alert>
        );
      })}
    </>
  );
}
