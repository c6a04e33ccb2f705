/* Mutes one finding of one subject, with a reason and an end. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { useHealth } from "../api/health";
import type { Finding } from "../api/model";
import { TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

export default function MuteDialog({ finding: { code, subject, title }, label, onClose }: { finding: Finding; label: string; onClose: () => void }): ReactElement {
  const { reload } = useHealth();
  const [reason, setReason] = useState("");
  const [until, setUntil] = useState("7d");
  const mute = async (): Promise<undefined> => {
    await change("POST", "/cluster/health/mutes", { code, subject, reason: reason.trim(), until: until.trim() });
    reload();
  };
  return (
    <FormDialog title="Mute finding" description={`${label}: ${title}`} submitLabel="Mute" canSubmit={reason.trim() !== "" && until.trim() !== ""} fields={["reason", "until"]} onSubmit={mute} onClose={onClose}>
      {(errors) => (
        <>
          <p>It stays in the list, but no longer counts for the verdict.</p>
          <TextField label="Reason" value={reason} onChange={setReason} isRequired autoFocus fault={errors["reason"]} />
          <TextField label="Until" value={until} onChange={setUntil} isRequired hint="A duration such as 12h or 7d, or a date as YYYY-MM-DD." fault={errors["until"]} />
        </>
      )}
    </FormDialog>
  );
}
