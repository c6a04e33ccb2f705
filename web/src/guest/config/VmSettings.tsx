/* Some of a guest's settings as a table, with Edit and Revert for those that the user may change. */

import { Alert, Spinner } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { entryKeys } from "../../logic/container/entries";
import { nounOf } from "../../logic/guest";
import { describePending, type PendingConfig, type Setting } from "../../logic/settings";
import { mayChange, permittedForm } from "../../logic/vm/access";
import { deviceKeys } from "../../logic/vm/devices";
import { Failure } from "../../shared/Failure";
import { SettingsTable, type SettingRow } from "../../shared/forms/SettingsTable";
import type { RowAction } from "../../shared/RowMenu";
import { useSubmit } from "../../shared/useSubmit";
import { SettingDialog } from "./ConfigDialog";
import type { Vm } from "./useVmConfig";

interface Props {
  vm: Vm;
  label: string;
  settings: readonly Setting[];
  /** What a line offers besides Edit. */
  actions?: (setting: Setting) => RowAction[];
}

export function VmSettings({ vm, label, settings, actions }: Props): ReactElement {
  const [editing, setEditing] = useState<Setting>();
  const noun = nounOf(vm.kind);
  const revert = useSubmit();
  const rowOf = (setting: Setting, config: PendingConfig): SettingRow => {
    const pending = setting.keys.filter((key) => config.pending.has(key));
    const mayRevert = pending.every((key) => [config.current, config.next].every((side) => !(key in side) || mayChange(vm.access, key, side[key])));
    const isOpen = !vm.isLocked && setting.describe(config.next) !== undefined;
    const mayEdit = setting.form && permittedForm(vm.access, setting.form(config.next), config.next).fields.length > 0;
    return {
      label: setting.label,
      value: setting.describe(config.current),
      pending: describePending(setting, config),
      onRevert: mayRevert && !vm.isLocked ? () => void revert.run(() => vm.update({ revert: pending.join(",") })) : undefined,
      actions: isOpen ? [...(mayEdit ? [{ title: "Edit", onClick: () => setEditing(setting) }] : []), ...(actions?.(setting) ?? [])] : [],
    };
  };
  const { config } = vm;
  const rows = config && settings.map((setting) => rowOf(setting, config));
  return (
    <>
      <Failure failure={vm.readFailure} title="The configuration could not be read" />
      <Failure failure={vm.hotplugFailure} title={`The running ${noun} did not take the change`} />
      <Failure failure={revert.failure} title="The change could not be reverted" />
      {vm.isLocked && <Alert variant="info" isInline isPlain component="p" title={`The ${noun} is locked (${vm.taken["lock"] ?? ""}), so its configuration cannot be changed now.`} />}
      {rows ? <SettingsTable label={label} rows={rows} /> : !vm.readFailure && <Spinner className="q-waiting" size="lg" aria-label={`Loading ${label}`} />}
      {rows?.some((row) => row.pending !== undefined) && (
        <p className="q-subtle">
          Pending changes apply at the {noun}'s next start, or with Reboot.{vm.kind === "qemu" && " A restart from inside the guest does not apply them."}
        </p>
      )}
      {editing?.form && <SettingDialog vm={vm} form={editing.form} requires={(vm.kind === "lxc" ? entryKeys : deviceKeys)(Object.fromEntries(editing.keys.map((key) => [key, ""])))} onClose={() => setEditing(undefined)} />}
    </>
  );
}
