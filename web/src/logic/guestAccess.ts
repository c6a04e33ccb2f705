/* What decides whether a user may change a guest. */

import type { Kind } from "./guest";

export interface Access {
  /** A VM by default. */
  kind?: Kind;
  vmid: string;
  isRoot: boolean;
  on: (path: string, privilege: string) => boolean;
}
