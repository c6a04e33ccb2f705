/* Checks of single fields before anything is sent. The server checks all of it again. */

const NAME = /^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/i;
const FINGERPRINT = /^([0-9a-f]{2}:){31}[0-9a-f]{2}$/i;
export const MAX_CLUSTER_NAME = 15;
const MAX_NODE_NAME = 63;

export type Check = (text: string) => string | undefined;

export function required(what: string): Check {
  return (text) => (text.trim() === "" ? `${what} is needed.` : undefined);
}

export const clusterName: Check = (text) => {
  if (text === "") return "A cluster name is needed.";
  if (text.length > MAX_CLUSTER_NAME) return `At most ${MAX_CLUSTER_NAME} characters.`;
  return NAME.test(text) && !text.includes(".") ? undefined : "Only letters, digits and hyphens, not at the ends.";
};

/** As the name of a host, without a domain. */
export const nodeName: Check = (text) => {
  if (text === "") return "A name is needed.";
  if (text.length > MAX_NODE_NAME) return `At most ${MAX_NODE_NAME} characters.`;
  return NAME.test(text) && !text.includes(".") ? undefined : "Only letters, digits and hyphens, not at the ends.";
};

export const fingerprint: Check = (text) => {
  if (text.trim() === "") return "A fingerprint is needed.";
  return FINGERPRINT.test(text.trim()) ? undefined : "A SHA-256 fingerprint has 32 pairs of hex digits with colons between.";
};

export const peerAddress: Check = (text) => {
  if (text.trim() === "") return "The peer's address is needed.";
  return isAddressOrName(text.trim()) ? undefined : "Neither an IP address nor a host name.";
};

export function isAddressOrName(text: string): boolean {
  if (isIPv4(text) || isIPv6(text)) return true;
  return text.length <= 253 && NAME.test(text) && !/^[\d.]+$/.test(text);
}

export function isIPv4(text: string): boolean {
  const parts = text.split(".");
  return parts.length === 4 && parts.every((part) => /^(0|[1-9]\d{0,2})$/.test(part) && Number(part) <= 255);
}

export function isIPv6(text: string): boolean {
  if (!text.includes(":")) return false;
  try {
    return new URL(`http://[${text}]/`).hostname !== "";
  } catch {
    return false;
  }
}

export const cidr: Check = (text) => {
  if (text.trim() === "") return undefined;
  const [address = "", bits = ""] = text.trim().split("/");
  const most = isIPv4(address) ? 32 : isIPv6(address) ? 128 : -1;
  return /^\d+$/.test(bits) && Number(bits) <= most ? undefined : "A network such as 10.0.0.0/24.";
};

/** Refuses an empty text, which `Number` would turn into 0. */
export function integer(least: number, most: number): Check {
  return (text) => {
    const good = /^-?\d+$/.test(text.trim()) && Number(text) >= least && Number(text) <= most;
    return good ? undefined : `A whole number from ${least} to ${most}.`;
  };
}

/** For a field that is not sent while it is empty. */
export function optional(check: Check): Check {
  return (text) => (text.trim() === "" ? undefined : check(text));
}

/** A number above zero, with a decimal point if need be. */
export function positive(most: number): Check {
  return (text) => (/^\d+(\.\d+)?$/.test(text.trim()) && Number(text) > 0 && Number(text) <= most ? undefined : `A number above 0, at most ${most}.`);
}
