/* Layout of forms: short fields side by side, rarely needed ones folded away, and the field for sizes. */

import { Button } from "@patternfly/react-core";
import { useState, type ReactElement, type ReactNode } from "react";

import { TextField } from "../fields";
import "./forms.css";

/** Fields in as many columns as fit; one column on a phone. */
export function Columns({ children }: { children: ReactNode }): ReactElement {
  return <div className="q-columns">{children}</div>;
}

/** Fields behind a button. `isForced` shows them regardless, for example because one has an error. */
export function Advanced({ isForced = false, children }: { isForced?: boolean; children: ReactNode }): ReactElement {
  const [isOpen, setOpen] = useState(false);
  const isShown = isOpen || isForced;
  return (
    <>
      <div>
        <Button variant="link" isInline aria-expanded={isShown} onClick={() => setOpen(!isShown)}>
          {isShown ? "Hide advanced settings" : "Show advanced settings"}
        </Button>
      </div>
      {isShown && children}
    </>
  );
}

interface SizeProps {
  label: string;
  unit: "MiB" | "GiB";
  value: string;
  onChange: (value: string) => void;
  hint?: string | undefined;
  fault?: string | undefined;
}

/** A size, labelled "LABEL (UNIT)". The form validates it. */
export function SizeField({ label, unit, ...field }: SizeProps): ReactElement {
  return <TextField {...field} label={`${label} (${unit})`} inputMode="numeric" />;
}
