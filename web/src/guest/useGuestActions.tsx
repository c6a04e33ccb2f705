/* What can be done with a guest, for its page and for the tree: the same actions, and the dialogs that some of them ask. */

import { Suspense, useState, type ReactElement } from "react";

import { change } from "../api/client";
import type { ApiFailure } from "../api/failure";
import { useLive } from "../api/live";
import type { Resource } from "../api/model";
import { mayCreateGuest, useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { go } from "../app/useRoute";
import { MigrateContainerDialog } from "../container/MigrateDialog";
import { CONFIRMATIONS, isOn, kindOf, nounOf, powerActions, type Command } from "../logic/guest";
import { Boundary } from "../shared/Boundary";
import { DeleteDialog } from "../shared/DeleteDialog";
import { lazy } from "../shared/lazy";
import type { RowAction } from "../shared/RowMenu";
import { useSubmit } from "../shared/useSubmit";
import { CloneDialog } from "./CloneDialog";
import { MigrateDialog } from "./MigrateDialog";
import { RemoveDialog } from "./RemoveDialog";

const ManageGuestDialog = lazy(() => import("../ha/ManageGuestDialog"));

interface Found {
  actions: RowAction[];
  /** Of an action that was refused. */
  failure: ApiFailure | undefined;
  dialog: ReactElement | null;
}

export function useGuestActions(guest: Resource | undefined): Found {
  const tasks = useTasks();
  const rights = useRights();
  const { resources, members } = useLive();
  const submit = useSubmit();
  const [asked, setAsked] = useState<Command | "remove" | "migrate" | "clone" | "template" | "ha">();
  if (guest?.vmid === undefined || !guest.node) return { actions: [], failure: undefined, dialog: null };
  const one = { node: guest.node, vmid: String(guest.vmid) };
  const kind = kindOf(guest);
  const label = `${nounOf(kind)} ${guest.vmid}${guest.name ? ` (${guest.name})` : ""}`;
  const may = (privilege: string): boolean => rights.on(`/vms/${guest.vmid}`, privilege);
  const send = async (command: Command): Promise<void> => {
    if (command === "hibernate") {
      tasks.notify(await change("POST", "/nodes/{node}/qemu/{vmid}/status/suspend", { ...one, todisk: true }));
      return;
    }
    // A shutdown that the guest does not react to would hold up its end. HA refuses the parameter.
    const more = command === "stop" && (guest.hastate ?? "ignored") === "ignored" ? { "overrule-shutdown": true } : {};
    const path = command === "reset" ? "/nodes/{node}/qemu/{vmid}/status/reset" : (`/nodes/{node}/${kind}/{vmid}/status/${command}` as const);
    tasks.notify(await change("POST", path, { ...one, ...more }));
  };
  const actions: RowAction[] = [];
  if (may("VM.PowerMgmt")) {
    for (const { command, title } of powerActions(guest)) {
      actions.push({ title, onClick: () => (CONFIRMATIONS[command] ? setAsked(command) : void submit.run(() => send(command))) });
    }
  }
  if (may("VM.Console") && isOn(guest.status)) {
    actions.push({ title: "Console", onClick: () => go({ place: "guest", id: guest.id, tab: "console" }) });
  }
  const hasOtherNodes = members.length > 1 || resources.some(({ type, node }) => type === "node" && node !== guest.node);
  if (may("VM.Migrate") && hasOtherNodes) actions.push({ title: "Migrate", onClick: () => setAsked("migrate") });
  if (may("VM.Clone") && mayCreateGuest(rights, resources)) actions.push({ title: "Clone", onClick: () => setAsked("clone") });
  if (rights.on("/", "Sys.Audit") && rights.on("/", "Sys.Console") && guest.template !== 1) {
    actions.push({ title: "Manage HA", onClick: () => setAsked("ha") });
  }
  if (may("VM.Allocate") && guest.template !== 1) {
    actions.push({ title: "Make template", onClick: () => setAsked("template"), isDisabled: guest.status !== "stopped" });
  }
  if (may("VM.Allocate")) actions.push({ title: "Remove", onClick: () => setAsked("remove"), isDisabled: guest.status !== "stopped" });
  const close = (): void => setAsked(undefined);
  let dialog: ReactElement | null = null;
  if (asked === "migrate" && kind === "lxc") {
    dialog = <MigrateContainerDialog {...one} label={label} onClose={close} />;
  } else if (asked === "migrate") {
    dialog = <MigrateDialog {...one} label={label} onClose={close} />;
  } else if (asked === "ha") {
    dialog = (
      <Boundary place={guest.id} what="The HA dialog">
        <Suspense>
          <ManageGuestDialog sid={`${kind === "lxc" ? "ct" : "vm"}:${guest.vmid}`} onClose={close} />
        </Suspense>
      </Boundary>
    );
  } else if (asked === "clone") {
    dialog = <CloneDialog {...one} kind={kind} label={label} isTemplate={guest.template === 1} isRunning={isOn(guest.status)} onClose={close} />;
  } else if (asked === "template") {
    dialog = (
      <DeleteDialog
        verb="Make a template of"
        submitLabel="Make template"
        what={label}
        detail="It never runs again: it is there for clones, which share its disks. This cannot be undone."
        onDelete={async () => {
          const upid = await change("POST", `/nodes/{node}/${kind}/{vmid}/template`, one);
          if (typeof upid === "string") tasks.notify(upid); // the call for containers does not name its task
        }}
        onClose={close}
      />
    );
  } else if (asked === "remove") {
    dialog = <RemoveDialog guest={guest} label={label} onClose={close} />;
  } else if (asked !== undefined) {
    dialog = (
      <DeleteDialog {...CONFIRMATIONS[asked]} what={label} onDelete={() => send(asked)} onClose={close} />
    );
  }
  return { actions, failure: submit.failure, dialog };
}
