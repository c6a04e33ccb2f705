/* The rules and options that apply to all traffic of a VNet's guests. */

import { Alert } from "@patternfly/react-core";
import type { ReactElement } from "react";

import { useRights } from "../api/rights";
import { Options } from "../firewall/Options";
import { Rules } from "../firewall/Rules";
import { useFirewall, type Scope } from "../firewall/scope";
import { Section } from "../shared/Section";

export function VnetFirewall({ vnet, mayChange, isApplied }: { vnet: string; mayChange: boolean; isApplied: boolean }): ReactElement {
  const place = { level: "vnet", vnet } as const;
  const options = useFirewall(place, "options");
  const mayReadCluster = useRights().on("/", "Sys.Audit");
  const cluster = useFirewall(mayReadCluster ? { level: "cluster" } : undefined, "options").data;
  const caveats = [
    cluster && !cluster.enable && "Nothing is filtered: the firewall is disabled in the datacenter's firewall options.",
    options.data && !options.data.enable && "This VNet is not filtered: its firewall is disabled in the options here.",
    !isApplied && "This VNet is not applied yet. Until then, rules cannot use its IP sets.",
    !mayReadCluster && "These rules apply only while the datacenter's firewall is enabled, which you may not see.",
  ];
  const scope: Scope = { place, level: "vnet", mayChange, onChange: options.reload };
  return (
    <>
      <Section title={`Firewall of ${vnet}`}>
        {caveats.map((text) => text && <Alert key={text} variant="info" isInline isPlain component="p" title={text} />)}
        <Options scope={scope} options={options} />
      </Section>
      <Rules scope={scope} />
    </>
  );
}
