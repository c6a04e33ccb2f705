/* Combines a guest's three answers as the server does for the first screen's counts. */

import type { Protection } from "../api/model";
import { siteAnswer } from "./sites";

export const BY_URGENCY = ["error", "warning", "unknown", "ok", "none"] as const;

export function worst(guest: Protection): string | undefined {
  const states = [guest.failover.state, guest.backup.state, siteAnswer(guest)?.state];
  return BY_URGENCY.find((state) => states.includes(state));
}

export function isProtected(guest: Protection): boolean {
  return worst(guest) === "ok" && (siteAnswer(guest)?.state === "ok" || !guest.backup["local-only"]);
}
