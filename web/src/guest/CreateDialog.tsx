/* Create VM: one form for Linux, Windows 11 and cloud images, with the defaults of logic/newVm. */

import { useState, type ReactElement } from "react";

import { mayUseNat, useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { createOptions, defaultsFor, fieldsByParameter, validate, type Faults, type NewVm } from "../logic/newVm";
import { CheckField, ChoiceField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";
import "./create/create.css";
import { createVm } from "./create/createVm";
import { CloudInitFields, HardwareFields, SystemFields, type Update } from "./create/sections";
import { usePlacement } from "./create/usePlacement";

interface Props {
  /** The initial choices. */
  node: string;
  pool?: string | undefined;
  onClose: () => void;
}

export function CreateDialog({ node: initialNode, pool: initialPool, onClose }: Props): ReactElement {
  const tasks = useTasks();
  const rights = useRights();
  const [node, setNode] = useState(initialNode);
  // Only what was entered: the other fields follow the defaults of the chosen system
  const [entered, setEntered] = useState<Partial<NewVm>>({ pool: initialPool ?? "" });
  const [isTried, setTried] = useState(false);
  const update: Update = (values) => setEntered((old) => ({ ...old, ...values }));
  const form = { ...defaultsFor(entered.system ?? "linux"), ...entered };
  const { nodes, pools, pool, mayStart, isKnown } = usePlacement(form.vmid, form.pool, (vmid) => setEntered((old) => ({ vmid, ...old })));
  const vm = { ...form, pool, start: form.start && mayStart };
  const fields = fieldsByParameter(vm.system);
  return (
    <FormDialog
      title="Create VM"
      submitLabel="Create"
      size="large"
      canSubmit={isKnown}
      onSubmit={async () => {
        setTried(true);
        if (Object.keys(validate(vm)).length > 0) return "stay";
        await createVm(node, createOptions(vm, mayUseNat(rights)), tasks.notify);
        return undefined;
      }}
      onClose={onClose}
      fields={Object.keys(fields)}
    >
      {(errors) => {
        const refused = Object.fromEntries(Object.entries(fields).map(([parameter, field]) => [field, errors[parameter]]));
        const faults: Faults = { ...refused, ...(isTried ? validate(vm) : {}) };
        const section = { node, vm, faults, update, onLeave: onClose };
        return (
          <div className="q-create">
            <TextField label="Name" value={vm.name} onChange={(name) => update({ name })} autoFocus fault={faults.name} />
            <TextField label="VM ID" value={vm.vmid} onChange={(vmid) => update({ vmid })} inputMode="numeric" isRequired fault={faults.vmid} />
            <ChoiceField label="Node" value={node} onChange={setNode} choices={nodes.map((name) => [name, name] as const)} />
            <ChoiceField label="Pool" value={pool} onChange={(name) => update({ pool: name })} choices={pools.map((name) => [name, name || "None"] as const)} fault={faults.pool} />
            <SystemFields {...section} />
            <HardwareFields {...section} />
            {vm.system === "cloud" && <CloudInitFields {...section} />}
            <div className="q-create-checks">
              <CheckField label="Guest agent" value={vm.agent} onChange={(agent) => update({ agent })} />
              <CheckField label="Hardware virtualization (KVM)" value={vm.kvm} onChange={(kvm) => update({ kvm })} />
              {mayStart && <CheckField label="Start after creation" value={vm.start} onChange={(start) => update({ start })} />}
            </div>
          </div>
        );
      }}
    </FormDialog>
  );
}
