/* Renders a form of logic/settings. */

import type { ReactElement } from "react";

import { usePolled } from "../../api/hooks";
import { useRights } from "../../api/rights";
import { labelOf, listOf, shownFields, STORAGE_TYPE, type Field, type Form, type Values } from "../../logic/settings";
import { CHIPSETS } from "../../logic/vm/hardware";
import { AreaField, CheckField, ChoiceField, ManyField, TextField } from "../fields";
import { Advanced, Columns } from "./layout";
import { OrderField } from "./OrderField";
import { BridgeField, StorageField, VolumeField } from "./pickers";

interface Props {
  node: string;
  form: Form;
  values: Values;
  /** By field label. */
  faults: Readonly<Record<string, string | undefined>>;
  onChange: (changes: Values) => void;
}

const WIDE = ["switch", "lines", "many", "order", "iso"];

export function SettingFields({ node, form, values, faults, onChange }: Props): ReactElement {
  const fields = shownFields(form, values);
  const advanced = fields.filter((one) => one.isAdvanced);
  const render = (some: Field[]): ReactElement => (
    <Columns>
      {some.map((one) => (
        <div key={one.label} className={WIDE.includes(one.control.kind) ? "q-wide" : undefined}>
          <Control node={node} field={one} isNew={form.create !== undefined} isFirst={one === fields[0]} value={values[one.label] ?? ""} fault={faults[one.label]} onChange={onChange} />
        </div>
      ))}
    </Columns>
  );
  return (
    <>
      {render(fields.filter((one) => !one.isAdvanced))}
      {advanced.length > 0 && <Advanced isForced={advanced.some((one) => faults[one.label] !== undefined)}>{render(advanced)}</Advanced>}
    </>
  );
}

interface ControlProps {
  node: string;
  field: Field;
  isNew: boolean;
  isFirst: boolean;
  value: string;
  fault: string | undefined;
  onChange: (changes: Values) => void;
}

function Control({ node, field, isNew, isFirst, value, fault, onChange }: ControlProps): ReactElement {
  const { label, hint, control, placeholder } = field;
  const set = (text: string): void => onChange({ [label]: text });
  const common = { label, hint, fault, value, onChange: set };
  switch (control.kind) {
    case "text":
    case "number":
      return <TextField {...common} placeholder={placeholder} suggestions={field.suggestions} inputMode={control.kind === "number" ? "decimal" : "text"} autoFocus={isFirst} />;
    case "password":
      return <TextField {...common} type="password" autoComplete="new-password" autoFocus={isFirst} />;
    case "lines":
      return <AreaField {...common} rows={6} autoFocus={isFirst} />;
    case "switch":
      return <CheckField label={label} hint={hint} value={value === "1"} onChange={(isOn) => set(isOn ? "1" : "0")} />;
    case "choice":
      return <ChoiceField {...common} choices={control.choices} />;
    case "many":
      return (
        <ManyField
          {...common}
          value={new Set(listOf(value))}
          onChange={(names) => set([...names].join(","))}
          choices={control.choices.map(([name]) => name)}
          labelOf={(name) => labelOf(control.choices, name)}
        />
      );
    case "order":
      return <OrderField label={label} choices={control.choices} value={listOf(value)} onChange={(names) => set(names.join(","))} />;
    case "storage":
    case "rootdir":
      return <StorageField {...common} node={node} content={control.kind === "rootdir" ? "rootdir" : "images"} onChange={(name, storage) => onChange({ [label]: name, [STORAGE_TYPE]: storage?.type ?? "" })} />;
    case "bridge":
      return <BridgeField {...common} node={node} preselect={isNew} none={placeholder} />;
    case "iso":
      return <VolumeField {...common} node={node} content="iso" none="No medium" />;
    case "cpu":
      return <CpuField {...common} node={node} />;
    case "machine":
      return <MachineField {...common} node={node} />;
    case "pci":
    case "usb":
      return <MappingField {...common} kind={control.kind} />;
  }
}

interface Listed {
  label: string;
  hint: string | undefined;
  fault: string | undefined;
  value: string;
  onChange: (value: string) => void;
}

function CpuField({ node, ...field }: Listed & { node: string }): ReactElement {
  const { data = [], failure } = usePolled("/nodes/{node}/capabilities/qemu/cpu", { node });
  const names = data.map((model) => model.name).sort((one, other) => one.localeCompare(other));
  return <ChoiceField {...field} choices={[["", "Default (kvm64)"], ...names.map((name) => [name, name] as const)]} fault={field.fault ?? failure?.message} />;
}

function MachineField({ node, ...field }: Listed & { node: string }): ReactElement {
  const { data = [], failure } = usePolled("/nodes/{node}/capabilities/qemu/machines", { node });
  return <ChoiceField {...field} choices={[...CHIPSETS, ...data.map(({ id }) => [id, id] as const)]} fault={field.fault ?? failure?.message} />;
}

function MappingField({ kind, ...field }: Listed & { kind: "pci" | "usb" }): ReactElement {
  const rights = useRights();
  const { data, failure } = usePolled(`/cluster/mapping/${kind}`, {});
  const mappings = data?.filter(({ id }) => rights.on(`/mapping/${kind}/${id}`, "Mapping.Use"));
  return (
    <ChoiceField
      {...field}
      choices={[["", "Choose"], ...(mappings ?? []).map(({ id, description }) => [id, description ? `${id} (${description})` : id] as const)]}
      hint={mappings?.length === 0 ? "There is no mapping that you may use. They are created at the datacenter, under Mappings." : field.hint}
      fault={field.fault ?? failure?.message}
    />
  );
}
