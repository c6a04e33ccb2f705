/* What a login's challenge offers, and where security keys can be used. */

export type FactorKind = "webauthn" | "totp" | "recovery";
const KINDS: readonly FactorKind[] = ["webauthn", "totp", "recovery"];
const PREFIX = "PVE:!tfa!";

/** The `publicKey` options of a ceremony, with their binary values in base64url. */
export interface KeyOptions {
  challenge: string;
  rpId?: string;
  user?: { id: string };
  allowCredentials?: { id: string }[];
  excludeCredentials?: { id: string }[];
}

export interface Offer {
  /** The preferred one first; never empty. */
  kinds: FactorKind[];
  key?: KeyOptions | undefined;
}

export function offerOf(ticket: string): Offer {
  try {
    const text = decodeURIComponent(ticket.slice(PREFIX.length).split(":")[0] ?? "");
    const found = JSON.parse(text) as { webauthn?: { publicKey: KeyOptions }; totp?: unknown; recovery?: unknown };
    const kinds = KINDS.filter((kind) => Boolean(found[kind]));
    if (kinds.length > 0) return { kinds, key: found.webauthn?.publicKey };
  } catch {
    // an unknown format: let the server decide
  }
  return { kinds: ["totp", "recovery"] };
}

/** Why no key can be used under this host name, or undefined. `domain`: the one that keys are bound to. */
export function addressProblem(hostname: string, domain?: string): string | undefined {
  if (/^[\d.]+$|:/.test(hostname)) return `Browsers do not use security keys at an IP address. Open this page under a name${domain ? ` in ${domain}` : ""}.`;
  if (domain && hostname !== domain && !hostname.endsWith(`.${domain}`)) return `The security keys are bound to ${domain}. Open this page under a name in that domain.`;
  return undefined;
}
