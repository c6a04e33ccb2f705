/* Forms over a guest's config. A field reads and writes its own option or sub-key and nothing else, and only fields
   that the user changed are written. So everything that a form does not know survives it. */

export type Config = Readonly<Record<string, string>>;
export type Draft = Record<string, string>;
/** By field label. Switches are "0" or "1". */
export type Values = Readonly<Record<string, string>>;
export type Choices = readonly (readonly [value: string, label: string])[];

export type Control =
  | { kind: "text" | "number" | "password" | "lines" | "switch" | "storage" | "rootdir" | "bridge" | "iso" | "cpu" | "machine" | "pci" | "usb" }
  | { kind: "choice" | "many" | "order"; choices: Choices };

export interface Binding {
  /** The option that is written. */
  key: string;
  read: (config: Config) => string;
  write: (draft: Draft, value: string) => void;
  isSubKey?: boolean;
}

export interface Field extends Binding {
  label: string;
  control: Control;
  hint?: string;
  placeholder?: string;
  suggestions?: readonly { value: string; label?: string }[];
  isAdvanced?: boolean;
  isRequired?: boolean;
  /** The value for a new device, if it is not the option's default. */
  initial?: string;
  when?: (values: Values) => boolean;
  /** Not called for an empty value. */
  check?: (value: string, values: Values) => string | undefined;
}

export interface Form {
  title: string;
  note?: string;
  fields: readonly Field[];
  /** For a new device: its option (undefined if no slot is free) and first value. The fields are bound to `NEW`. */
  create?: (values: Values) => { key: string | undefined; value: string };
}

/** A line of a settings table. */
export interface Setting {
  label: string;
  keys: readonly string[];
  /** Undefined if the config does not have this device. */
  describe: (config: Config) => string | undefined;
  form?: (config: Config) => Form;
}

export const NEW = "@new";
/** The value that accompanies a storage field. */
export const STORAGE_TYPE = "@storage-type";

// -- property strings --

/** The sub-keys of `a,b=c`; a part without a name belongs to `defaultKey`. */
export function subKeys(text: string | undefined, defaultKey = ""): Record<string, string> {
  return Object.fromEntries(partsOf(text).map((part) => splitPart(part, defaultKey)));
}

/** Set one sub-key, or remove it with "". The other parts keep their spelling and order. */
export function withSubKey(text: string | undefined, name: string, value: string, defaultKey = ""): string {
  const parts = partsOf(text);
  const at = parts.findIndex((part) => splitPart(part, defaultKey)[0] === name);
  const added = value === "" ? [] : [name === defaultKey && !value.includes("=") ? value : `${name}=${value}`];
  if (at >= 0) parts.splice(at, 1, ...added);
  else parts.splice(name === defaultKey ? 0 : parts.length, 0, ...added);
  return parts.join(",");
}

export function isTrue(text: string | undefined): boolean {
  return /^(1|on|yes|true)$/i.test(text ?? "");
}

export function listOf(text: string | undefined): string[] {
  return (text ?? "").split(/[,;\s]+/).filter(Boolean);
}

function partsOf(text: string | undefined): string[] {
  return (text ?? "").split(",").filter((part) => part.trim() !== "");
}

function splitPart(part: string, defaultKey: string): [string, string] {
  const at = part.indexOf("=");
  return at < 0 ? [defaultKey, part.trim()] : [part.slice(0, at).trim(), part.slice(at + 1).trim()];
}

// -- bindings --

/** A whole option. Setting it to `fallback`, its default, removes it. */
export function option(key: string, fallback = ""): Binding {
  return {
    key,
    read: (config) => config[key] ?? fallback,
    write: (draft, value) => {
      draft[key] = value === fallback ? "" : value;
    },
  };
}

export function subKey(key: string, name: string, fallback = "", defaultKey = ""): Binding {
  return {
    key,
    isSubKey: true,
    read: (config) => subKeys(config[key], defaultKey)[name] ?? fallback,
    write: (draft, value) => {
      draft[key] = withSubKey(draft[key], name, value === fallback ? "" : value, defaultKey);
    },
  };
}

/** A field that is not stored itself: `Form.create` uses its value. */
export function input(initial = ""): Binding {
  return { key: NEW, read: () => initial, write: () => undefined };
}

type More = Partial<Omit<Field, "label">>;

export function field(label: string, kind: Exclude<Control, { choices: Choices }>["kind"], binding: Binding, more: More = {}): Field {
  const read = kind === "switch" ? (config: Config) => (isTrue(binding.read(config)) ? "1" : "0") : binding.read;
  return { label, control: { kind }, ...binding, read, ...more };
}

export function choice(label: string, choices: Choices, binding: Binding, more: More = {}): Field {
  return { label, control: { kind: "choice", choices }, ...binding, ...more };
}

export function labelOf(choices: Choices, value: string): string {
  return choices.find(([known]) => known === value)?.[1] ?? value;
}

/** A setting that is one field. `describe` gets the field's value. */
export function single(one: Field, describe?: (value: string) => string): Setting {
  const { control } = one;
  const plain = (value: string): string => {
    if (control.kind === "switch") return value === "1" ? "Yes" : "No";
    return "choices" in control ? labelOf(control.choices, value) : value || (one.placeholder ?? "None");
  };
  return { label: one.label, keys: [one.key], describe: (config) => (describe ?? plain)(one.read(config)), form: () => ({ title: one.label, fields: [one] }) };
}

/** Join the parts of a description that apply. */
export function phrase(...parts: (string | false | undefined)[]): string {
  return parts.filter(Boolean).join(", ");
}

/** The sub-keys that a description has no words for, as they are stored. */
export function rest(values: Readonly<Record<string, string>>, ...known: string[]): string[] {
  return Object.entries(values).flatMap(([name, value]) => (known.includes(name) ? [] : [name ? `${name}=${value}` : value]));
}

// -- from a form to a request --

export function initialValues(form: Form, config: Config): Values {
  return Object.fromEntries(form.fields.map((one) => [one.label, (form.create && one.initial) ?? one.read(config)]));
}

export function shownFields(form: Form, values: Values): Field[] {
  return form.fields.filter((one) => one.when?.(values) ?? true);
}

/** The problems by field label. A stored value that the user has left alone is never one. */
export function formFaults(form: Form, config: Config, values: Values): Record<string, string> {
  const faults: Record<string, string> = {};
  for (const one of shownFields(form, values)) {
    const value = valueOf(one, values);
    let fault: string | undefined;
    if (value === "") fault = one.isRequired ? "This is required." : undefined;
    else if (!form.create && value === one.read(config)) continue;
    else if (one.isSubKey && value.includes(",")) fault = "A comma is not allowed here.";
    else fault = one.check?.(value, values);
    if (fault !== undefined) faults[one.label] = fault;
  }
  return faults;
}

/** The parameters of the config update; empty if nothing has changed. Throws if a new device has no free slot. */
export function formChanges(form: Form, config: Config, values: Values): Record<string, string> {
  const created = form.create?.(values);
  const draft: Draft = { ...config, ...(created && { [NEW]: created.value }) };
  for (const one of shownFields(form, values)) {
    const value = valueOf(one, values);
    if (value !== one.read(config)) one.write(draft, value);
  }
  const { [NEW]: device = "", ...after } = draft;
  if (created) {
    if (created.key === undefined) throw new Error("All slots for this kind of device are in use. Remove one, or choose another bus.");
    after[created.key] = device;
  }
  const changed = Object.entries(after).filter(([key, value]) => value !== (config[key] ?? ""));
  const removed = changed.filter(([, value]) => value === "").map(([key]) => key);
  return { ...Object.fromEntries(changed.filter(([, value]) => value !== "")), ...(removed.length > 0 && { delete: removed.join(",") }) };
}

function valueOf(one: Field, values: Values): string {
  const value = values[one.label] ?? "";
  return one.control.kind === "password" ? value : value.trim();
}

// -- pending changes --

export interface PendingConfig {
  current: Config;
  /** From the next start. */
  next: Config;
  /** The options with a pending change. */
  pending: ReadonlySet<string>;
}

/** How an unused volume was attached: the option that had it, and its other sub-keys. */
export interface Former {
  key: string;
  options: string;
}

export function toConfig(options: Readonly<Record<string, unknown>>): Config {
  return Object.fromEntries(Object.entries(options).flatMap(([key, value]) => (typeof value === "string" || typeof value === "number" ? [[key, String(value)]] : [])));
}

export function pendingConfig(entries: readonly { key: string; value?: unknown; pending?: unknown; delete?: number }[]): PendingConfig {
  return {
    current: toConfig(Object.fromEntries(entries.map((entry) => [entry.key, entry.value]))),
    next: toConfig(Object.fromEntries(entries.map((entry) => [entry.key, entry.delete ? undefined : (entry.pending ?? entry.value)]))),
    pending: new Set(entries.filter((entry) => entry.delete || entry.pending !== undefined).map((entry) => entry.key)),
  };
}

/** What the setting becomes at the next start; undefined if no change is pending. */
export function describePending(setting: Setting, { current, next, pending }: PendingConfig): string | undefined {
  const keys = setting.keys.filter((key) => pending.has(key));
  if (keys.length === 0) return undefined;
  const text = setting.describe(next) ?? "Removed";
  // A change that the description has no words for must still be visible
  return text !== setting.describe(current) ? text : keys.map((key) => `${key}: ${next[key] ?? "default"}`).join("; ");
}
