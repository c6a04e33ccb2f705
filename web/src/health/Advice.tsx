/* A finding's commands. Those that delete come last, each with its loss, and are hidden until asked for. */

import { Alert } from "@patternfly/react-core";
import type { ReactElement } from "react";

import type { Finding } from "../api/model";

export function Advice({ finding }: { finding: Pick<Finding, "commands" | "destructive"> }): ReactElement {
  return (
    <>
      {finding.commands.length > 0 && <pre className="q-log">{finding.commands.join("\n")}</pre>}
      {finding.destructive?.map(({ command, condition, loses }) => (
        <Alert key={command} isInline isExpandable variant="danger" component="p" toggleAriaLabel="Show the destructive command" title={`Destructive, only if ${condition}. You would lose ${loses}.`}>
          <pre className="q-log">{command}</pre>
        </Alert>
      ))}
    </>
  );
}
