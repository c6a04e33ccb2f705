/* A guest's IP addresses, from its agent's reply to `network-get-interfaces`. The guest controls that reply, so
   nothing about its shape or size is assumed. */

import { isIPv4, isIPv6 } from "./validation";

export interface GuestAddress {
  nic: string;
  address: string;
}

/** A container host has hundreds. */
const MAX_ADDRESSES = 200;
const MAX_NAME = 40;
const LOOPBACK_OR_LINK_LOCAL = /^(127\.|169\.254\.|::1$|fe80:)/i;

/** The addresses that other hosts can use. Those of NICs named in `config` come first, then IPv4 before IPv6. */
export function guestAddresses(reply: unknown, config: Readonly<Record<string, unknown>> = {}): GuestAddress[] {
  const nics = Object.entries(config).flatMap(([key, value]) => (/^net\d+$/.test(key) && typeof value === "string" ? [value.toLowerCase()] : []));
  const ranked = records(reply).flatMap((nic) => {
    const mac = text(nic["hardware-address"]).toLowerCase();
    const isConfigured = mac !== "" && nics.some((value) => value.includes(`=${mac}`));
    return records(nic["ip-addresses"])
      .map((entry) => text(entry["ip-address"]))
      .filter((address) => (isIPv4(address) || (/^[\da-f:.]+$/i.test(address) && isIPv6(address))) && !LOOPBACK_OR_LINK_LOCAL.test(address))
      .map((address) => ({ nic: text(nic["name"]).slice(0, MAX_NAME), address, rank: (isConfigured ? 0 : 2) + (isIPv4(address) ? 0 : 1) }));
  });
  return ranked.sort((one, other) => one.rank - other.rank).slice(0, MAX_ADDRESSES).map(({ nic, address }) => ({ nic, address }));
}

function records(value: unknown): Record<string, unknown>[] {
  return Array.isArray(value) ? value.filter((item): item is Record<string, unknown> => typeof item === "object" && item !== null) : [];
}

function text(value: unknown): string {
  return typeof value === "string" ? value : "";
}
