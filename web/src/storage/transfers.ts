/* The uploads and downloads that this browser tab has started. They continue while the user opens other pages. */

import { useSyncExternalStore } from "react";

import { call, change, get } from "../api/client";
import { ApiFailure, asFailure } from "../api/failure";
import { refresh } from "../api/live";
import * as session from "../api/session";
import { upload, type UploadParameters } from "../api/upload";
import { bytes } from "../logic/format";
import { DECOMPRESSING, downloadProgress, type Progress } from "../logic/storageFiles";
import { resultOf } from "../logic/upid";

const POLL_MS = 1000;
/** Polls of a task that may fail in a row: enough for a restart of the node's services. */
const MAX_FAILED_POLLS = 60;

interface Target {
  node: string;
  storage: string;
  filename: string;
}

export interface Transfer extends Target {
  id: number;
  kind: "Upload" | "Download";
  state: "running" | "done" | "failed" | "cancelled";
  progress: Progress;
  /** Why it failed, or why it could not be cancelled. */
  problem?: string | undefined;
  upid?: string;
  /** Undefined once it is too late. */
  cancel?: (() => void) | undefined;
}

let transfers: readonly Transfer[] = [];
let nextId = 1;
const listeners = new Set<() => void>();

export function useTransfers(node: string, storage: string): Transfer[] {
  return useSyncExternalStore(subscribe, () => transfers).filter((transfer) => transfer.node === node && transfer.storage === storage);
}

export function dismiss(id: number): void {
  publish(transfers.filter((transfer) => transfer.id !== id));
}

export function startUpload(parameters: UploadParameters, file: File): void {
  run("Upload", parameters, async (update, loggedOut) => {
    const cancelled = new AbortController();
    const warn = (event: Event): void => event.preventDefault();
    const report = (fraction: number): void => update({ progress: { fraction, text: `${bytes(Math.round(fraction * file.size))} of ${bytes(file.size)}` } });
    // After the last byte, closing the connection no longer keeps the server from storing the file
    const onProgress = (fraction: number): void => (fraction < 1 ? report(fraction) : update({ cancel: undefined, progress: { text: "Writing to disk" } }));
    update({ cancel: () => cancelled.abort() });
    report(0);
    addEventListener("beforeunload", warn);
    let upid: string;
    try {
      upid = await upload(parameters, file, onProgress, AbortSignal.any([cancelled.signal, loggedOut]));
    } catch (error) {
      if (cancelled.signal.aborted) return "cancelled";
      throw error;
    } finally {
      removeEventListener("beforeunload", warn);
    }
    update({ upid, cancel: undefined });
    await followTask(parameters.node, upid, loggedOut, () => undefined);
    return "done";
  });
}

/** Show the progress of a download task. */
export function followDownload(target: Target, upid: string): void {
  run("Download", target, async (update, loggedOut) => {
    const stop = { isRequested: false };
    const cancel = (): void => {
      stop.isRequested = true;
      change("DELETE", "/nodes/{node}/tasks/{upid}", { node: target.node, upid }).catch((error: unknown) => {
        stop.isRequested = false;
        update({ problem: `It could not be cancelled: ${asFailure(error).message}` });
      });
    };
    update({ upid, cancel });
    let isDecompressing = false;
    try {
      await followTask(target.node, upid, loggedOut, (lines) => {
        const progress = downloadProgress(lines);
        if (progress && !isDecompressing) update({ progress });
        isDecompressing ||= progress === DECOMPRESSING;
      });
    } catch (error) {
      if (stop.isRequested && error instanceof TaskFailure) return "cancelled";
      throw error;
    }
    return "done";
  });
}

class TaskFailure extends Error {}

type Work = (update: (changes: Partial<Transfer>) => void, loggedOut: AbortSignal) => Promise<Transfer["state"]>;

/** List a transfer while `work` runs, and its outcome afterwards. A logout removes it: the next user must not see it. */
function run(kind: Transfer["kind"], { node, storage, filename }: Target, work: Work): void {
  const id = nextId++;
  const update = (changes: Partial<Transfer>): void => publish(transfers.map((transfer) => (transfer.id === id ? { ...transfer, ...changes } : transfer)));
  const loggedOut = new AbortController();
  const visit = session.currentVisit();
  const unsubscribe = session.subscribe(() => {
    if (session.currentVisit() === visit) return;
    loggedOut.abort();
    dismiss(id);
    unsubscribe();
  });
  const isSuperseded = (old: Transfer): boolean => old.state !== "running" && old.node === node && old.storage === storage && (old.state !== "failed" || old.filename === filename);
  publish([...transfers.filter((old) => !isSuperseded(old)), { id, kind, node, storage, filename, state: "running", progress: { text: "Starting" } }]);
  void work(update, loggedOut.signal)
    .then(
      (state) => update({ state, problem: undefined }),
      (error: unknown) => update({ state: "failed", problem: describe(asFailure(error)) }),
    )
    .then(() => refresh());
}

/** Wait until a task has ended, passing on the new lines of its log. Throws a TaskFailure if the task failed. */
async function followTask(node: string, upid: string, signal: AbortSignal, onLines: (lines: string[]) => void): Promise<void> {
  let start = 0;
  for (let failedPolls = 0; ; ) {
    try {
      const { status, exitstatus } = await get("/nodes/{node}/tasks/{upid}/status", { node, upid }, { signal });
      if (status === "stopped") {
        if (["ok", "warning"].includes(resultOf(exitstatus))) return;
        throw new TaskFailure(exitstatus);
      }
      const log = await call("GET", "/nodes/{node}/tasks/{upid}/log", { node, upid, start }, { signal });
      // The last line is read again: it may have been incomplete, or the placeholder of an empty log
      start += Math.max(0, log.data.length - 1);
      onLines(log.data.map((line) => line.t));
      failedPolls = 0;
    } catch (error) {
      if (!(error instanceof ApiFailure)) throw error;
      if (++failedPolls >= MAX_FAILED_POLLS) throw new ApiFailure(0, `Its task may still be running, but cannot be queried: ${error.message}`);
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

function describe({ message, fields }: ApiFailure): string {
  return [message, ...Object.entries(fields).map(([name, text]) => `${name}: ${text}`)].join(" ");
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

function publish(next: readonly Transfer[]): void {
  transfers = next;
  for (const listener of listeners) listener();
}
