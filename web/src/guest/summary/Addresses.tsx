/* The IP addresses of a container, or those that a VM's guest agent reports, or why there are none. */

import { Button } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { usePolled } from "../../api/hooks";
import { useRights } from "../../api/rights";
import { guestAddresses } from "../../logic/addresses";
import { nounOf, type Kind } from "../../logic/guest";
import { readProperties } from "../../logic/propertyString";
import { Section } from "../../shared/Section";

/** Each poll is a command to the guest, which takes seconds to time out if no agent runs. */
const POLL_SECONDS = 20;
const SHOWN_AT_FIRST = 4;

interface Props {
  kind: Kind;
  node: string;
  vmid: string;
  isRunning: boolean;
  config: Readonly<Record<string, unknown>> | undefined;
}

export function Addresses({ kind, node, vmid, isRunning, config }: Props): ReactElement | null {
  const rights = useRights();
  const [showsAll, setShowsAll] = useState(false);
  const isContainer = kind === "lxc";
  const mayRead = isContainer || ["VM.GuestAgent.Audit", "VM.GuestAgent.Unrestricted"].some((privilege) => rights.on(`/vms/${vmid}`, privilege));
  const agent = readProperties(config?.["agent"]);
  const hasAgent = /^(1|on|yes|true)$/i.test(agent["enabled"] ?? agent[""] ?? "");
  const ofAgent = usePolled(mayRead && hasAgent && isRunning ? "/nodes/{node}/qemu/{vmid}/agent/network-get-interfaces" : null, { node, vmid }, POLL_SECONDS);
  const ofNode = usePolled(isContainer && isRunning ? "/nodes/{node}/lxc/{vmid}/interfaces" : null, { node, vmid }, POLL_SECONDS);
  if (!mayRead) return null;
  const reply = isContainer ? ofNode : ofAgent;
  const addresses = reply.failure ? [] : guestAddresses(isContainer ? ofNode.data : ofAgent.data?.result, config);
  const reason = (): string => {
    if (!isRunning) return `The ${nounOf(kind)} is not running.`;
    if (isContainer && reply.failure) return reply.failure.message;
    if (!isContainer && config && !hasAgent) return "To see them, enable the guest agent in Options and install qemu-guest-agent in the guest.";
    if (reply.failure) return `${reply.failure.message}. The guest may still be booting, or lack qemu-guest-agent.`;
    return reply.data ? "The guest has none." : "Loading …";
  };
  return (
    <Section title="IP addresses">
      {addresses.length === 0 ? (
        <p className="q-subtle q-message">{reason()}</p>
      ) : (
        <ul className="q-guest-addresses">
          {addresses.slice(0, showsAll ? undefined : SHOWN_AT_FIRST).map(({ nic, address }, index) => (
            <li key={index}>
              <span className="q-mono">{address}</span> <span className="q-subtle">{nic}</span>
            </li>
          ))}
        </ul>
      )}
      {addresses.length > SHOWN_AT_FIRST && (
        <div>
          <Button variant="link" isInline aria-expanded={showsAll} onClick={() => setShowsAll(!showsAll)}>
            {showsAll ? "Show fewer" : `Show all ${addresses.length}`}
          </Button>
        </div>
      )}
    </Section>
  );
}
