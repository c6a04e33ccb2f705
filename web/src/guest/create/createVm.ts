/* Sends the form for a new guest, and selects the guest once it exists. */

import { change, get } from "../../api/client";
import { ApiFailure } from "../../api/failure";
import { getLive, refresh } from "../../api/live";
import type { ParametersOf } from "../../api/operations";
import type { useTasks } from "../../app/tasksContext";
import { go } from "../../app/useRoute";
import type { Kind } from "../../logic/guest";
import { resultOf } from "../../logic/upid";

/** How long the dialog stays open. Most failures come at once, and the form is then still there to correct;
 * copying an image continues in the background. */
const WAIT_MS = 10_000;
const POLL_MS = 300;

/** Throws ApiFailure if the request is refused, or if its task fails early and leaves no guest. */
export async function createVm(node: string, options: Readonly<Record<string, unknown>>, notify: ReturnType<typeof useTasks>["notify"], kind: Kind = "qemu"): Promise<void> {
  const vmid = String(options["vmid"]);
  const upid = await change("POST", `/nodes/{node}/${kind}`, { node, ...options } as ParametersOf<"POST", `/nodes/{node}/${Kind}`>);
  const status = await exitStatus(node, upid);
  if (status !== undefined && resultOf(status) === "error" && (await isFree(vmid))) throw new ApiFailure(500, status);
  const id = `${kind}/${vmid}`;
  const origin = location.hash;
  const select = async (): Promise<void> => {
    // Not if the user has opened another page meanwhile
    if ((await appears(id)) && location.hash === origin) go({ place: "guest", id, tab: "summary" });
  };
  // The members of a pool see the VM only when its task has added it there
  notify(upid, { onSuccess: () => void select() });
  void select();
}

/** Undefined if the task still runs after WAIT_MS, or cannot be read: its notice reports the rest. */
async function exitStatus(node: string, upid: string): Promise<string | undefined> {
  for (const deadline = Date.now() + WAIT_MS; Date.now() < deadline; await pause()) {
    const task = await get("/nodes/{node}/tasks/{upid}/status", { node, upid }, { patienceMs: WAIT_MS }).catch(() => undefined);
    if (task?.status !== "running") return task?.exitstatus;
  }
  return undefined;
}

/** False after a task that created the VM and then failed to start it. */
function isFree(vmid: string): Promise<boolean> {
  return get("/cluster/nextid", { vmid }).then(
    () => true,
    () => false,
  );
}

async function appears(id: string): Promise<boolean> {
  refresh("resources");
  for (const deadline = Date.now() + WAIT_MS; Date.now() < deadline; await pause()) {
    if (getLive().resources.some((row) => row.id === id)) return true;
  }
  return false;
}

function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
