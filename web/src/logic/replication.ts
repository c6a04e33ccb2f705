/* Replication jobs: what a job's status means, and what its dialog sends. */

export const DEFAULT_SCHEDULE = "*/15";

interface Job {
  disable?: unknown;
  remove_job?: string;
}

interface Status {
  pid?: number;
  error?: string;
  overdue?: unknown;
  fail_count?: number;
  last_sync: number;
  next_sync: number;
}

export type JobState = "removing" | "running" | "disabled" | "unknown" | "failed" | "overdue" | "waiting" | "ok";

/** `status` is missing while the guest's node does not answer. */
export function stateOf(job: Job, status: Status | undefined): JobState {
  if (job.remove_job) return "removing";
  if (status?.overdue && (status.pid || !status.fail_count)) return "overdue";
  if (status?.pid) return "running";
  if (job.disable) return "disabled";
  if (!status) return "unknown";
  if (status.error) return "failed";
  return status.last_sync ? "ok" : "waiting";
}

/** The lowest ID that none of the guest's jobs has. */
export function freeJobId(guest: string, taken: readonly string[]): string {
  let number = 0;
  while (taken.includes(`${guest}-${number}`)) number += 1;
  return `${guest}-${number}`;
}

export function rateFault(text: string): string | undefined {
  const isValid = text.trim() === "" || (/^\d+(\.\d+)?$/.test(text.trim()) && Number(text) >= 1);
  return isValid ? undefined : "Enter a number of at least 1, or nothing for no limit.";
}

export function lossFault(text: string): string | undefined {
  return /^\d*$/.test(text.trim()) ? undefined : "Enter a whole number, or nothing for the default.";
}

export interface JobForm {
  schedule: string;
  rate: string;
  maxLoss: string;
  keepLost: string;
  comment: string;
  isEnabled: boolean;
}

/** The options that the form sets, and the names of those that it leaves empty. */
export function jobOptions(form: JobForm): { values: { schedule?: string; rate?: number; max_loss?: number; keep_lost?: number; comment?: string; disable?: boolean }; unset: string[] } {
  const [schedule, rate, comment] = [form.schedule.trim(), form.rate.trim(), form.comment.trim()];
  const values = { ...(schedule && { schedule }), ...(rate && { rate: Number(rate) }), ...(form.maxLoss.trim() && { max_loss: Number(form.maxLoss) }), ...(form.keepLost.trim() && { keep_lost: Number(form.keepLost) }), ...(comment && { comment }), ...(!form.isEnabled && { disable: true }) };
  return { values, unset: ["schedule", "rate", "max_loss", "keep_lost", "comment", "disable"].filter((key) => !(key in values)) };
}
