/* The form of a fence device: which options of its agent get a field, and what is sent. */

import type { FenceDevice, FenceOption } from "../api/model";

/** Most agents need these, whether or not they call them required. */
const USUAL = ["ip", "username", "password", "lanplus"];
/** Set by the fencing itself, or per node. */
const NOT_OF_DEVICE = ["action", "plug", "port"];

export interface Connection {
  node: string;
  plug: string;
}

/** The options that always get a field, the usual ones first. */
export function mainOptions(options: readonly FenceOption[]): FenceOption[] {
  const usual = USUAL.flatMap((name) => options.filter((option) => option.name === name));
  return [...usual, ...options.filter((option) => option.required && ![...USUAL, ...NOT_OF_DEVICE].includes(option.name))];
}

/** The options that can be added to the form. */
export function otherOptions(options: readonly FenceOption[], shown: readonly string[]): FenceOption[] {
  return options.filter((option) => ![...shown, ...NOT_OF_DEVICE].includes(option.name));
}

export function readOptions(options: readonly string[]): Record<string, string> {
  return Object.fromEntries(options.map((text) => [text.split("=", 1)[0] ?? "", text.slice(text.indexOf("=") + 1)]));
}

/** The changes of a device's options. An empty secret keeps the stored one; another empty option is deleted. */
export function deviceChanges(
  values: Readonly<Record<string, string>>,
  before: Readonly<Record<string, string>>,
  secretNames: readonly string[],
): { options: string[]; secrets: string[]; deleted: string[] } {
  const changed = Object.entries(values).filter(([name, value]) => value !== (before[name] ?? ""));
  const given = changed.filter(([, value]) => value.trim() !== "");
  return {
    options: given.filter(([name]) => !secretNames.includes(name)).map(([name, value]) => `${name}=${value.trim()}`),
    secrets: given.filter(([name]) => secretNames.includes(name)).map(([name, value]) => `${name}=${value}`),
    deleted: changed.filter(([name, value]) => value.trim() === "" && name in before).map(([name]) => name),
  };
}

export function connectionsOf(device: Pick<FenceDevice, "connections"> | undefined): Connection[] {
  return (device?.connections ?? []).map(({ node, options }) => ({ node, plug: readOptions(options)["plug"] ?? "" }));
}

/** The connections to write, with the options that the form does not show, and the nodes to disconnect. */
export function connectionChanges(
  wanted: readonly Connection[],
  stored: FenceDevice["connections"],
): { connect: { node: string; options: string[] }[]; disconnect: string[] } {
  const connect = wanted.flatMap(({ node, plug }) => {
    const before = stored.find((connection) => connection.node === node);
    if (before && (readOptions(before.options)["plug"] ?? "") === plug.trim()) return [];
    const kept = (before?.options ?? []).filter((option) => !option.startsWith("plug="));
    return [{ node, options: plug.trim() ? [...kept, `plug=${plug.trim()}`] : kept }];
  });
  return { connect, disconnect: stored.map(({ node }) => node).filter((node) => !wanted.some((row) => row.node === node)) };
}
