/* A VM's config with its pending changes, for the tabs that show and edit it. */

import { useState } from "react";

import { change } from "../../api/client";
import { asFailure, type ApiFailure } from "../../api/failure";
import { usePolled } from "../../api/hooks";
import { refresh } from "../../api/live";
import type { Resource } from "../../api/model";
import { useRights } from "../../api/rights";
import { current } from "../../api/session";
import { useTasks } from "../../app/tasksContext";
import { pendingConfig, type Config, type PendingConfig } from "../../logic/settings";
import type { Access } from "../../logic/vm/access";

const CONFIG = "/nodes/{node}/qemu/{vmid}/config";
/** The start of the server's message for a change that it saved but could not apply to the running VM. */
const HOTPLUG_FAILED = "Hot-plug failed";

export interface Vm {
  id: { node: string; vmid: string };
  access: Access;
  /** Undefined until it and the user's privileges are known. */
  config: PendingConfig | undefined;
  /** The current and the pending options together. */
  taken: Config;
  isLocked: boolean;
  readFailure: ApiFailure | undefined;
  /** Of the last change, which is pending now. */
  hotplugFailure: ApiFailure | undefined;
  /** Update the config. `inTask`: for changes that allocate a volume. Throws ApiFailure. */
  update: (parameters: Readonly<Record<string, string | undefined>>, inTask?: boolean) => Promise<void>;
  /** Report a task that changes the config, and read the config when it has succeeded. */
  follow: (upid: string) => void;
}

export function useVmConfig(guest: Resource): Vm {
  const id = { node: guest.node ?? "", vmid: String(guest.vmid) };
  const tasks = useTasks();
  const rights = useRights();
  const { data, failure, reload } = usePolled("/nodes/{node}/qemu/{vmid}/pending", id, 5, ["resources", "tasks"], 10);
  const [hotplugFailure, setHotplugFailure] = useState<ApiFailure>();
  const config = data && rights.isKnown ? pendingConfig(data) : undefined;
  const follow = (upid: string): void => tasks.notify(upid, { onSuccess: reload });
  const update: Vm["update"] = async (parameters, inTask = false) => {
    setHotplugFailure(undefined);
    try {
      if (inTask) follow(await change("POST", CONFIG, { ...parameters, ...id }));
      else await change("PUT", CONFIG, { ...parameters, ...id });
    } catch (error) {
      // The change is saved, so its dialog must close: sending it again would add a second device
      if (!asFailure(error).message.startsWith(HOTPLUG_FAILED)) throw error;
      setHotplugFailure(asFailure(error));
    } finally {
      reload();
      if ("name" in parameters) refresh("resources");
    }
  };
  return {
    id,
    access: { vmid: id.vmid, isRoot: current()?.username === "root@pam", on: rights.on },
    config,
    taken: { ...config?.current, ...config?.next },
    isLocked: config?.current["lock"] !== undefined,
    readFailure: failure,
    hotplugFailure: config?.pending.size ? hotplugFailure : undefined,
    update,
    follow,
  };
}
