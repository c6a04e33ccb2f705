/* A VM's Hardware tab: the board, and a line for each device. */

import { useState, type ReactElement } from "react";

import type { Resource } from "../../api/model";
import { useRights } from "../../api/rights";
import { isOn } from "../../logic/guest";
import type { Setting } from "../../logic/settings";
import { mayChange } from "../../logic/vm/access";
import { deviceActions, type DeviceAction } from "../../logic/vm/deviceActions";
import { ADDABLE, attachForm, type Addable } from "../../logic/vm/deviceForms";
import { BOARD, deviceSettings } from "../../logic/vm/hardware";
import type { RowAction } from "../../shared/RowMenu";
import { AddMenu } from "../config/AddMenu";
import { SettingDialog } from "../config/ConfigDialog";
import { useVmConfig } from "../config/useVmConfig";
import { VmSettings } from "../config/VmSettings";
import { MoveDialog, ReassignDialog, ResizeDialog } from "./DiskDialogs";
import { EjectDialog, RemoveDialog } from "./RemoveDialogs";

const DIALOGS = { Resize: ResizeDialog, "Move to storage": MoveDialog, "Reassign to VM": ReassignDialog, Eject: EjectDialog, Detach: RemoveDialog, Remove: RemoveDialog };

export default function Hardware({ guest }: { guest: Resource }): ReactElement {
  const vm = useVmConfig(guest);
  const mayAllocate = useRights().within("/storage", "Datastore.AllocateSpace");
  const [adding, setAdding] = useState<Addable>();
  const [asked, setAsked] = useState<{ action: DeviceAction; device: string }>();
  const close = (): void => {
    setAdding(undefined);
    setAsked(undefined);
  };
  const { config } = vm;
  const addable = ADDABLE.filter((one) => mayChange(vm.access, ...one.sample) && (mayAllocate || !one.allocates) && !one.isPresent?.(vm.taken));
  const actions = ({ keys: [device = ""] }: Setting): RowAction[] =>
    (config ? deviceActions(device, config, vm.access, { mayAllocate, isRunning: isOn(guest.status) }) : []).map((action) => ({ title: action, onClick: () => setAsked({ action, device }) }));
  const Dialog = asked && asked.action !== "Attach" ? DIALOGS[asked.action] : undefined;
  return (
    <>
      {config && !vm.isLocked && addable.length > 0 && <AddMenu devices={addable} onSelect={setAdding} />}
      <VmSettings vm={vm} label="Hardware" settings={[...BOARD, ...deviceSettings(vm.taken)]} actions={actions} />
      {adding && <SettingDialog vm={vm} form={adding.form} submitLabel="Add" inTask={adding.allocates} onClose={close} />}
      {asked?.action === "Attach" && <SettingDialog vm={vm} form={(taken) => attachForm(asked.device, taken, vm.formerOf(asked.device))} submitLabel="Attach" requires={[asked.device]} onClose={close} />}
      {asked && Dialog && <Dialog vm={vm} device={asked.device} onClose={close} />}
    </>
  );
}
