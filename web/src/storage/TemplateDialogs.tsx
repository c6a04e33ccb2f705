/* Dialogs that fetch a container template: from the node's index, or from an OCI registry. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import { useTasks } from "../app/tasksContext";
import { Failure } from "../shared/Failure";
import { ChoiceField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

interface Props {
  node: string;
  storage: string;
  onClose: () => void;
}

export function IndexDialog({ node, storage, onClose }: Props): ReactElement {
  const tasks = useTasks();
  const { data, failure } = usePolled("/nodes/{node}/aplinfo", { node });
  const [filter, setFilter] = useState("");
  const [wanted, setTemplate] = useState("");
  const rows = (data ?? []).map((row) => ({ name: row.template, headline: row.headline }));
  const offered = rows.filter(({ name, headline = "" }) => `${name} ${headline}`.toLowerCase().includes(filter.trim().toLowerCase())).sort((one, other) => one.name.localeCompare(other.name));
  const chosen = offered.find(({ name }) => name === wanted) ?? offered[0];
  return (
    <FormDialog
      title={`Download a template to ${storage}`}
      description="Its checksum is compared with the signed index."
      submitLabel="Download"
      canSubmit={chosen !== undefined}
      onSubmit={async () => {
        tasks.open(await change("POST", "/nodes/{node}/aplinfo", { node, storage, template: chosen?.name ?? "" }));
        return undefined;
      }}
      onClose={onClose}
    >
      {() => (
        <>
          <Failure failure={failure} title="The index could not be read" />
          {data?.length === 0 ? (
            <p>The index of {node} is empty. Configure a source as the guide on container templates describes, and run pveam update.</p>
          ) : (
            <>
              <TextField label="Find" type="search" value={filter} onChange={setFilter} autoFocus />
              <ChoiceField label="Template" value={chosen?.name ?? ""} onChange={setTemplate} choices={offered.map(({ name }) => [name, name] as const)} hint={chosen?.headline} />
            </>
          )}
        </>
      )}
    </FormDialog>
  );
}

export function OciDialog({ node, storage, onClose }: Props): ReactElement {
  const tasks = useTasks();
  const [reference, setReference] = useState("");
  return (
    <FormDialog
      title={`Pull an OCI image to ${storage}`}
      submitLabel="Pull"
      canSubmit={reference.trim() !== ""}
      fields={["reference"]}
      onSubmit={async () => {
        const tagged = /:[^/]+$/.test(reference.trim()) ? reference.trim() : `${reference.trim()}:latest`;
        tasks.open(await change("POST", "/nodes/{node}/storage/{storage}/oci-registry-pull", { node, storage, reference: tagged }));
        return undefined;
      }}
      onClose={onClose}
    >
      {(errors) => <TextField label="Image" value={reference} onChange={setReference} placeholder="registry.example.org/team/app:1.2" autoFocus fault={errors["reference"]} />}
    </FormDialog>
  );
}
