/* Creates a pool, or changes the comment of one. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

export interface Pool {
  poolid: string;
  comment?: string;
}

export function PoolDialog({ pool, onClose }: { pool?: Pool | undefined; onClose: () => void }): ReactElement {
  const [name, setName] = useState(pool?.poolid ?? "");
  const [comment, setComment] = useState(pool?.comment ?? "");
  return (
    <FormDialog
      title={pool ? `Edit pool ${pool.poolid}` : "Create pool"}
      submitLabel={pool ? "Save" : "Create"}
      edited={pool && comment}
      canSubmit={name.trim() !== ""}
      onSubmit={async () => {
        const values = { poolid: name.trim(), comment: comment.trim() };
        await (pool ? change("PUT", "/pools", values) : change("POST", "/pools", values));
        return undefined;
      }}
      onClose={onClose}
      fields={pool ? ["comment"] : ["poolid", "comment"]}
    >
      {(errors) => (
        <>
          {!pool && <TextField label="Name" value={name} onChange={setName} isRequired autoFocus hint="For a nested pool: parent/name." fault={errors["poolid"]} />}
          <TextField label="Comment" value={comment} onChange={setComment} autoFocus={pool !== undefined} fault={errors["comment"]} />
        </>
      )}
    </FormDialog>
  );
}
