/* A guest's settings, one on each line: the value, the change that is pending, and the actions. */

import { Button, Label } from "@patternfly/react-core";
import { Table, Tbody, Td, Th, Tr } from "@patternfly/react-table";
import type { ReactElement } from "react";

import { RowMenu, type RowAction } from "../RowMenu";
import "./forms.css";

export interface SettingRow {
  label: string;
  /** Undefined for a device that is added at the next start. */
  value: string | undefined;
  pending: string | undefined;
  onRevert: (() => void) | undefined;
  actions: readonly RowAction[];
}

export function SettingsTable({ label, rows }: { label: string; rows: readonly SettingRow[] }): ReactElement {
  return (
    <Table aria-label={label} variant="compact" gridBreakPoint="" className="q-settings">
      <Tbody>
        {rows.map((row) => (
          <Tr key={row.label}>
            <Th scope="row" modifier="wrap">
              {row.label}
            </Th>
            <Td>
              {row.value !== undefined && <div>{row.value}</div>}
              {row.pending !== undefined && (
                <div className="q-settings-pending">
                  <Label isCompact color="orange">
                    Pending
                  </Label>{" "}
                  {row.pending}{" "}
                  {row.onRevert && (
                    <Button variant="link" isInline aria-label={`Revert: ${row.label}`} onClick={row.onRevert}>
                      Revert
                    </Button>
                  )}
                </div>
              )}
            </Td>
            <Td className="q-settings-actions">
              <RowMenu row={row.label} actions={row.actions} />
            </Td>
          </Tr>
        ))}
      </Tbody>
    </Table>
  );
}
