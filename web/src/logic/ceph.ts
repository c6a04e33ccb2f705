/* The parts of Ceph's own reports that the pages show. */

export interface CephStatus {
  health?: { status?: string; checks?: Record<string, { severity?: string; muted?: boolean; summary?: { message?: string } }> };
  osdmap?: { num_osds?: number; num_up_osds?: number };
  pgmap?: { bytes_used?: number; bytes_total?: number; pgs_by_state?: { state_name: string; count: number }[] };
}

export interface CrushNode {
  id?: number | string;
  name?: string;
  type?: string;
  children?: CrushNode[];
  host?: string;
  status?: string;
  in?: number;
  device_class?: string;
  total_space?: number;
  bytes_used?: number;
}

const STATES = { HEALTH_OK: ["healthy", "success"], HEALTH_WARN: ["warning", "warning"], HEALTH_ERR: ["error", "danger"] } as const;

export function healthOf({ health }: CephStatus): { word: string; tone: "success" | "warning" | "danger"; errors: string[]; warnings: string[] } {
  const [word, tone] = Object.entries(STATES).find(([name]) => name === health?.status)?.[1] ?? (["unknown", "warning"] as const);
  const checks = Object.entries(health?.checks ?? {}).filter(([, check]) => !check.muted);
  const texts = (isError: boolean): string[] => checks.filter(([, check]) => (check.severity === "HEALTH_ERR") === isError).map(([code, check]) => check.summary?.message ?? code);
  return { word, tone, errors: texts(true), warnings: texts(false) };
}

export function isUninitialized(message: string | undefined): boolean {
  return message?.includes("configuration not initialized") ?? false;
}

/** The OSDs below a node of the CRUSH tree, each once. */
export function osdsOf(root: CrushNode): CrushNode[] {
  const below = (node: CrushNode): CrushNode[] => (node.type === "osd" ? [node] : (node.children ?? []).flatMap(below));
  return [...new Map(below(root).map((osd) => [osd.id, osd])).values()];
}
