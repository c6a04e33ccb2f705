/* A guest's notes in Markdown, and the dialog that edits them. */

import { Button } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change, get } from "../../api/client";
import { ApiFailure } from "../../api/failure";
import { renewing, type Polled } from "../../api/hooks";
import { useRights } from "../../api/rights";
import { nounOf, type Kind } from "../../logic/guest";
import { Failure } from "../../shared/Failure";
import { AreaField } from "../../shared/fields";
import { FormDialog } from "../../shared/FormDialog";
import { Markdown } from "../../shared/Markdown";
import { Section } from "../../shared/Section";

type Config = Readonly<Record<string, unknown>>;

interface Props {
  kind: Kind;
  node: string;
  vmid: string;
  config: Polled<Config>;
}

export function Notes({ kind, node, vmid, config }: Props): ReactElement {
  const mayEdit = useRights().on(`/vms/${vmid}`, "VM.Config.Options");
  const [isEditing, setEditing] = useState(false);
  const notes = notesOf(config.data);
  const edit = (
    <Button variant="link" isInline onClick={() => setEditing(true)}>
      Edit notes
    </Button>
  );
  return (
    <Section title="Notes" buttons={mayEdit && config.data && edit}>
      <Failure failure={config.failure} title="The configuration could not be read" />
      {notes !== "" && (
        // eslint-disable-next-line jsx-a11y/no-noninteractive-tabindex -- long notes are scrolled with the keyboard
        <div className="q-guest-notes" tabIndex={0}>
          <Markdown text={notes} />
        </div>
      )}
      {notes === "" && config.data && <p className="q-subtle">There are no notes.</p>}
      {isEditing && <NotesDialog kind={kind} node={node} vmid={vmid} config={config} onClose={() => setEditing(false)} />}
    </Section>
  );
}

function NotesDialog({ kind, node, vmid, config, onClose }: Props & { onClose: () => void }): ReactElement {
  const [base, setBase] = useState(notesOf(config.data));
  const [text, setText] = useState(base);
  const save = async (): Promise<undefined> => {
    // Only a change of the notes is a conflict, not one of another option
    const stored = await get(`/nodes/{node}/${kind}/{vmid}/config`, { node, vmid });
    if (notesOf(stored) !== base) {
      setBase(notesOf(stored));
      throw new ApiFailure(409, `Another user has changed the notes. Save again to replace this version:\n\n${notesOf(stored)}`);
    }
    const notes = text.trim() === "" ? { delete: "description" } : { description: text };
    await change("PUT", `/nodes/{node}/${kind}/{vmid}/config`, { node, vmid, digest: stored.digest, ...notes });
    config.reload();
  };
  return (
    <FormDialog title={`Notes of ${nounOf(kind)} ${vmid}`} submitLabel="Save" edited={text} size="medium" onSubmit={() => renewing(config, save)} onClose={onClose} fields={["description"]}>
      {(errors) => <AreaField label="Notes" value={text} onChange={setText} rows={12} hint="Markdown, without HTML and images." autoFocus fault={errors["description"]} />}
    </FormDialog>
  );
}

function notesOf(config: Config | undefined): string {
  const notes = config?.["description"];
  return typeof notes === "string" ? notes.trimEnd() : "";
}
