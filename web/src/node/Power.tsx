/* Rebooting a node and shutting it down. */

import { Button } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import type { Live } from "../api/live";
import { useMay } from "../api/rights";
import { isOn } from "../logic/guest";
import { AbsenceDialog } from "./Absence";
import { DrainButtons } from "./Drain";
import { RecoverButton } from "./Recover";

const COMMANDS = { reboot: "Reboot", shutdown: "Shut down" } as const;
type Command = keyof typeof COMMANDS;

export function Power({ node, live }: { node: string; live: Live }): ReactElement | null {
  const [command, setCommand] = useState<Command>();
  if (!useMay(`/nodes/${node}`, "Sys.PowerMgmt")) return null;
  const running = live.resources.filter((entry) => entry.vmid !== undefined && entry.node === node && isOn(entry.status));
  return (
    <div className="q-buttons">
      <RecoverButton node={node} live={live} />
      <DrainButtons node={node} />
      {(Object.keys(COMMANDS) as Command[]).map((each) => (
        <Button key={each} variant="secondary" size="sm" onClick={() => setCommand(each)}>
          {COMMANDS[each]}
        </Button>
      ))}
      {command && (
        <AbsenceDialog
          node={node}
          title={`${COMMANDS[command]} ${node}?`}
          submitLabel={COMMANDS[command]}
          onSubmit={(keepsQuorum) => change("POST", "/nodes/{node}/status", { node, command, "keep-quorum": keepsQuorum })}
          onClose={() => setCommand(undefined)}
        >
          {running.length === 0
            ? "No guest runs on it."
            : `${running.length} ${running.length === 1 ? "guest runs" : "guests run"} on it, and will be shut down.`}
        </AbsenceDialog>
      )}
    </div>
  );
}
