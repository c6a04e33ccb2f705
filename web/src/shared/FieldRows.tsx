/* A list in a form: each row has the same fields, and rows can be added and removed. */

import { Button, HelperText, HelperTextItem } from "@patternfly/react-core";
import TrashIcon from "@patternfly/react-icons/dist/esm/icons/trash-icon";
import type { ReactElement, ReactNode } from "react";

interface Props<T> {
  legend: string;
  /** What one row is, e.g. "header". */
  noun: string;
  rows: readonly T[];
  blank: T;
  onChange: (rows: T[]) => void;
  hint?: string;
  fault?: string | undefined;
  /** The fields of one row. `number` counts from 1, for their labels. */
  children: (row: T, update: (changes: Partial<T>) => void, number: number) => ReactNode;
}

export function FieldRows<T>({ legend, noun, rows, blank, onChange, hint, fault, children }: Props<T>): ReactElement {
  return (
    <fieldset className="q-links">
      <legend>{legend}</legend>
      {rows.map((row, index) => (
        <div key={index} className="q-field-row">
          <div>{children(row, (changes) => onChange(rows.map((other, at) => (at === index ? { ...row, ...changes } : other))), index + 1)}</div>
          <Button
            variant="plain"
            className="q-link-remove"
            icon={<TrashIcon />}
            aria-label={`Remove ${noun} ${index + 1}`}
            onClick={() => onChange(rows.filter((_, at) => at !== index))}
          />
        </div>
      ))}
      {(fault ?? hint) !== undefined && (
        <HelperText>
          <HelperTextItem variant={fault ? "error" : "default"} role={fault ? "alert" : undefined}>
            {fault ?? hint}
          </HelperTextItem>
        </HelperText>
      )}
      <div>
        <Button variant="link" isInline onClick={() => onChange([...rows, blank])}>
          Add {noun}
        </Button>
      </div>
    </fieldset>
  );
}
