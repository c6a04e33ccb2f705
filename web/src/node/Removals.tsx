/* The packages that an update may remove. */

import type { ReactElement } from "react";

import { TextField } from "../shared/fields";

export function RemovalsField({ value, onChange }: { value: string; onChange: (value: string) => void }): ReactElement {
  return <TextField label="Allow removal of" hint="Package names, separated by commas. Any other removal blocks the update." value={value} onChange={onChange} />;
}

export function removalOptions(text: string): { "allow-remove"?: string } {
  const names = text.split(/[\s,]+/).filter(Boolean);
  return names.length > 0 ? { "allow-remove": names.join(",") } : {};
}
