/* Turns the import metadata of an OVF or OVA appliance into the parameters of a new VM. */

interface Warning {
  type: string;
  key?: string;
  value?: string;
}

export interface Appliance {
  "create-args": Readonly<Record<string, string | number | undefined>>;
  disks?: Readonly<Record<string, { volid: string; size?: number }>>;
  net?: Readonly<Record<string, { model: string }>>;
  warnings?: readonly Warning[];
}

export interface ImportChoices {
  storage: string;
  /** Empty: the storage's default. */
  format: string;
  /** By NIC. Empty or missing: NAT. */
  bridges: Readonly<Record<string, string>>;
}

const GIB = 2 ** 30;
const WARNINGS: Readonly<Record<string, (key: string) => string>> = {
  "cdrom-image-ignored": () => "Its CD image is not imported.",
  "efi-state-lost": () => "Its UEFI variables are not imported. You may have to select the boot entry again.",
  "ovmf-with-lsi-unsupported": () => "UEFI cannot boot from its LSI SCSI controller. Choose another controller under Hardware.",
  "nvme-unsupported": (key) => `Its NVMe disk becomes ${key}.`,
  "empty-disk": (key) => `${key} is created empty.`,
};

export function importOptions(appliance: Appliance, { storage, format, bridges }: ImportChoices): Record<string, string | number | undefined> {
  const options = { ...appliance["create-args"] };
  const disk = (size: number, ...more: string[]): string => [`${storage}:${size}`, ...more, ...(format ? [`format=${format}`] : [])].join(",");
  for (const [key, { volid }] of Object.entries(appliance.disks ?? {})) options[key] = disk(0, `import-from=${volid}`);
  for (const { type, key, value } of appliance.warnings ?? []) {
    if (type === "empty-disk" && key) options[key] = disk(Math.ceil(Number(value) / GIB));
  }
  if (options["bios"] === "ovmf") options["efidisk0"] = disk(1, "efitype=4m");
  for (const [key, { model }] of Object.entries(appliance.net ?? {})) options[key] = bridges[key] ? `${model},bridge=${bridges[key]}` : model;
  return options;
}

export function importWarnings(appliance: Appliance): string[] {
  return (appliance.warnings ?? []).map(({ type, key = "", value }) => WARNINGS[type]?.(key) ?? [type, key, value].filter(Boolean).join(": "));
}
