/* Who changed what, in the cluster or in one guest. */

import { Alert, Button } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { usePolled } from "../api/hooks";
import { time } from "../logic/format";
import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { author, ChangeDialog, type Change } from "./ChangeDialog";

const PAGE = 50;
const MAX_CHANGES = 5000;

export default function History({ vmid }: { vmid?: number | undefined }): ReactElement {
  const [limit, setLimit] = useState(PAGE);
  const [shown, setShown] = useState<string>();
  const { data, failure, reload } = usePolled("/cluster/history/changes", { limit, ...(vmid !== undefined && { guest: String(vmid) }) }, 30);
  return (
    <>
      <Failure failure={failure} title="The history could not be read" />
      {data?.warnings.map((text) => <Alert key={text} variant="info" isInline isPlain component="p" title={text} />)}
      {data && (
        <DataTable
          label="History"
          rows={data.changes}
          rowKey={({ id }) => id}
          empty="Nothing has been recorded."
          columns={[
            { label: "Time", show: (row) => <Button variant="link" isInline onClick={() => setShown(row.id)}>{time(row.time)}</Button> },
            { label: "Who", show: author },
            { label: "Operation", show: ({ operation }) => operation ?? "edit", isLong: true },
            { label: "Files", show: summary, isLong: true },
            { label: "Result", show: ({ result }) => result ?? "", isLong: true },
          ]}
        />
      )}
      {data?.changes.length === limit && limit < MAX_CHANGES && <Button variant="link" onClick={() => setLimit(Math.min(4 * limit, MAX_CHANGES))}>Show older changes</Button>}
      {shown && <ChangeDialog id={shown} onReverted={reload} onClose={() => setShown(undefined)} />}
    </>
  );
}

function summary({ files: [first, ...others] }: Change): string {
  return first ? `${first.action} ${first.path}${others.length > 0 ? ` and ${others.length} more` : ""}` : "";
}
