/* Asks before something is removed, or ended. */

import type { ReactElement } from "react";

import { FormDialog } from "./FormDialog";

interface Props {
  /** E.g. "the user bob@pve". */
  what: string;
  /** What is done to it, if it is not removed. */
  verb?: string;
  /** The button's text, if the verb cannot stand alone. */
  submitLabel?: string;
  detail?: string;
  onDelete: () => Promise<unknown>;
  onClose: () => void;
}

export function DeleteDialog({ what, verb = "Remove", submitLabel = verb, detail, onDelete, onClose }: Props): ReactElement {
  return (
    <FormDialog
      title={`${verb} ${what}?`}
      isDanger
      submitLabel={submitLabel}
      onSubmit={async () => {
        await onDelete();
        return undefined;
      }}
      onClose={onClose}
    >
      {() => <p>{detail ?? "This cannot be undone."}</p>}
    </FormDialog>
  );
}
