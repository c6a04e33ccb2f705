/* Asks before something is removed, or ended. */

import { useState, type ReactElement, type ReactNode } from "react";

import { CheckField } from "./fields";
import { FormDialog } from "./FormDialog";

interface Props {
  /** E.g. "the user bob@pve". */
  what: string;
  /** What is done to it, if it is not removed. */
  verb?: string;
  /** The button's text, if the verb cannot stand alone. */
  submitLabel?: string;
  detail?: string;
  /** Offers to overrule a check, and says what that does. */
  forceHint?: string;
  onDelete: (isForced: boolean) => Promise<unknown>;
  onClose: () => void;
  /** Further options. */
  children?: ReactNode;
}

export function DeleteDialog({ what, verb = "Remove", submitLabel = verb, detail, forceHint, onDelete, onClose, children }: Props): ReactElement {
  const [isForced, setForced] = useState(false);
  return (
    <FormDialog
      title={`${verb} ${what}?`}
      isDanger
      submitLabel={submitLabel}
      onSubmit={async () => {
        await onDelete(isForced);
        return undefined;
      }}
      onClose={onClose}
    >
      {() => (
        <>
          <p>{detail ?? "This cannot be undone."}</p>
          {children}
          {forceHint && <CheckField label="Force" hint={forceHint} value={isForced} onChange={setForced} />}
        </>
      )}
    </FormDialog>
  );
}
