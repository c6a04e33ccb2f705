/* Resource mappings: their entries as text, and the devices of a node as entries to choose from. */

import type { PciDevice, UsbDevice } from "../api/model";
import { printProperties, readProperties, type Properties } from "./propertyString";

export const MAPPING_KINDS = {
  pci: { title: "PCI devices", noun: "PCI mapping" },
  usb: { title: "USB devices", noun: "USB mapping" },
  dir: { title: "Directories", noun: "directory mapping" },
} as const;
export type MappingKind = keyof typeof MAPPING_KINDS;

/** `properties` has every key that identifies a device, so that it replaces those of the previous choice. */
export interface DeviceChoice {
  label: string;
  properties: Properties;
}

const USB_HUB = 9;

export function readEntry(text: string): Properties {
  return Object.fromEntries(Object.entries(readProperties(text)).map(([key, value]) => [key.trim(), value.trim()]));
}

export function printEntry(entry: Properties): string {
  return printProperties(Object.fromEntries(Object.entries(entry).map(([key, value]) => [key, value.trim()]))) ?? "";
}

export function isComplete(kind: MappingKind, { node, path, id }: Properties): boolean {
  return Boolean(node?.trim() && (kind === "usb" || path?.trim()) && (kind === "dir" || id?.trim()));
}

/** The device or directory of an entry, in a few words. */
export function describeEntry(kind: MappingKind, { path = "", id = "" }: Properties): string {
  if (kind === "usb") return path ? `${id} at port ${path}` : id;
  return kind === "pci" ? `${path} (${id})` : path;
}

/** Each function, and before the first of a device with several functions, all of them together. */
export function pciChoices(devices: readonly PciDevice[]): DeviceChoice[] {
  return devices.flatMap((device) => {
    const properties = {
      path: device.id,
      id: joinIds(device.vendor, device.device),
      "subsystem-id": joinIds(device.subsystem_vendor, device.subsystem_device),
      iommugroup: device.iommugroup < 0 ? "" : String(device.iommugroup),
    };
    const name = [device.vendor_name, device.device_name ?? properties.id].filter(Boolean).join(" ");
    const group = device.iommugroup < 0 ? "no IOMMU" : `IOMMU group ${device.iommugroup}`;
    const single = { label: `${device.id} ${name} (${group})`, properties };
    const slot = device.id.slice(0, -2);
    const isFirstOfSeveral = device.id.endsWith(".0") && devices.some((other) => other !== device && other.id.startsWith(slot));
    return isFirstOfSeveral ? [{ label: `${slot} ${name} (all functions)`, properties: { ...properties, path: slot } }, single] : [single];
  });
}

/** Each device twice: wherever it is plugged in, and at its present port. */
export function usbChoices(devices: readonly UsbDevice[]): DeviceChoice[] {
  const choices = devices
    .filter((device) => device.class !== USB_HUB)
    .flatMap((device) => {
      const id = `${device.vendid}:${device.prodid}`;
      const name = [device.manufacturer, device.product, id].filter(Boolean).join(" ");
      const path = `${device.busnum}-${device.usbpath ?? ""}`;
      return [
        { label: `${name} at any port`, properties: { id, path: "" } },
        { label: `${name} at port ${path}`, properties: { id, path } },
      ];
    });
  return [...new Map(choices.map((choice) => [choice.label, choice])).values()];
}

/** The choice that an entry stands for; none if the entry expects IDs or a group that the device no longer has. */
export function findChoice(choices: readonly DeviceChoice[], entry: Properties): DeviceChoice | undefined {
  return choices.find(({ properties }) =>
    Object.entries(properties).every(([key, value]) => {
      const expected = (entry[key] ?? "").toLowerCase();
      return expected === value || (expected === "" && key !== "path" && key !== "id");
    }),
  );
}

function joinIds(vendor: string | undefined, device: string | undefined): string {
  return vendor && device ? `${vendor.replace("0x", "")}:${device.replace("0x", "")}` : "";
}
