/* The retention rules of a backup job, or of one pruning. */

import { FormGroup } from "@patternfly/react-core";
import { useId, type ReactElement } from "react";

import { KEEP_RULES, retentionFaults, type Retention } from "../logic/backup";
import { TextField } from "../shared/fields";
import "./backup.css";

export function RetentionFields({ value, onChange, hint }: { value: Retention; onChange: (value: Retention) => void; hint: string }): ReactElement {
  const faults = retentionFaults(value);
  return (
    <FormGroup label="Backups to keep of each guest" fieldId={useId()} role="group">
      <div className="q-retention">
        {KEEP_RULES.map(([rule, label]) => (
          <TextField key={rule} label={label} value={value[rule] ?? ""} onChange={(count) => onChange({ ...value, [rule]: count })} inputMode="numeric" fault={faults[rule]} />
        ))}
      </div>
      <p className="q-subtle">{hint}</p>
    </FormGroup>
  );
}
