/* Asks a node what its firewall does with a packet, and which rule decides. */

import { Alert, Button, Form } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { useOnlineNodes } from "../guest/create/usePlacement";
import { Failure } from "../shared/Failure";
import { ChoiceField, TextField } from "../shared/fields";
import { Columns } from "../shared/forms/layout";
import { Section } from "../shared/Section";
import { useFirewall, type Place } from "./scope";

const PROTOCOLS = [["tcp", "TCP"], ["udp", "UDP"], ["icmp", "Ping (IPv4)"], ["ipv6-icmp", "Ping (IPv6)"]] as const;
const VERDICTS = { ACCEPT: ["success", "Accepted"], DROP: ["danger", "Dropped"], REJECT: ["danger", "Rejected"] } as const;

export function Simulate({ place }: { place: Place }): ReactElement {
  const nodes = useOnlineNodes();
  const [form, setForm] = useState({ node: "", direction: "in", protocol: "tcp", peer: "", port: "", nic: "0" });
  const [asked, setAsked] = useState<{ place: Place; packet: object }>();
  const { data, failure, reload } = useFirewall(asked?.place, "simulate", asked?.packet, 0);
  const bind = (key: keyof typeof form) => ({
    value: form[key],
    onChange: (value: string) => {
      setForm({ ...form, [key]: value });
      setAsked(undefined);
    },
  });
  const node = form.node || (nodes[0] ?? "");
  const hasPorts = !form.protocol.includes("icmp");
  const isIncoming = form.direction === "in";
  const ask = (): void => {
    const own = place.level === "guest" ? `${place.kind === "lxc" ? "ct" : "vm"}${place.vmid}i${form.nic.trim() || "0"}` : "host";
    const peer = form.peer.trim() || undefined;
    const ends = isIncoming ? { from: "outside", to: own, source: peer } : { from: own, to: "outside", dest: peer };
    setAsked({ place: place.level === "cluster" ? { level: "node", node } : place, packet: { ...ends, protocol: form.protocol, dport: (hasPorts && form.port.trim()) || undefined } });
    reload();
  };
  return (
    <Section title="Test a packet">
      <Form
        onSubmit={(event) => {
          event.preventDefault();
          ask();
        }}
      >
        <Columns>
          {place.level === "cluster" && <ChoiceField label="Node" {...bind("node")} value={node} choices={nodes.map((name) => [name, name] as const)} />}
          <ChoiceField label="Direction" {...bind("direction")} choices={[["in", "Incoming"], ["out", "Outgoing"]]} />
          <TextField label={isIncoming ? "From address" : "To address"} {...bind("peer")} placeholder="Any stranger" />
          <ChoiceField label="Protocol" {...bind("protocol")} choices={PROTOCOLS} />
          {hasPorts && <TextField label="Destination port" {...bind("port")} inputMode="numeric" />}
          {place.level === "guest" && <TextField label="Interface number" {...bind("nic")} inputMode="numeric" hint="0 for net0." />}
        </Columns>
        <div className="q-buttons">
          <Button type="submit">Test</Button>
        </div>
      </Form>
      <Failure failure={failure} title="The packet could not be tested" />
      <div role="status">
        {data && !failure && (
          <Alert variant={VERDICTS[data.action][0]} isInline component="p" title={`${VERDICTS[data.action][1]}: from ${data.source} to ${data.dest}`}>
            <p className="q-message">{data.reason}</p>
            {data.pos !== undefined && <p>That is rule {data.pos} of {data.group ? `the security group ${data.group}` : data.file}.</p>}
          </Alert>
        )}
      </div>
    </Section>
  );
}
