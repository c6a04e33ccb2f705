/* The rules of a level or of a security group, in their order, with how often each has matched. */

import { Button } from "@patternfly/react-core";
import type { ReactElement, ReactNode } from "react";

import { HaState } from "../ha/HaState";
import { describeService, difference, NEW_RULE, ruleForm } from "../logic/firewall";
import { toConfig } from "../logic/settings";
import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import type { RowAction } from "../shared/RowMenu";
import { Section } from "../shared/Section";
import { send, useFirewall, type Read, type Scope } from "./scope";
import { useChanges } from "./useChanges";
import { useHits } from "./useHits";

type Rule = Read<"rules">[number];

const CLUSTER = { level: "cluster" } as const;

export function Rules({ scope, group }: { scope: Scope; group?: string }): ReactElement {
  const { place, level, mayChange } = scope;
  const [list, one] = group === undefined ? (["rules", "rules/{pos}"] as const) : (["groups/{group}", "groups/{group}/{pos}"] as const);
  const rules = useFirewall(place, list, { group });
  const groups = useFirewall(mayChange ? CLUSTER : undefined, "groups", {}, 0).data;
  const macros = useFirewall(mayChange ? CLUSTER : undefined, "macros", {}, 0).data;
  const references = useFirewall(mayChange ? (level === "guest" ? place : CLUSTER) : undefined, "refs", {}, 0).data ?? [];
  const hits = useHits(place, group, rules.data?.[0]?.digest);
  const changes = useChanges(scope, rules.reload);
  const form = ruleForm({
    level,
    isInGroup: group !== undefined,
    groups: groups?.map((row) => row.group) ?? [],
    macros: macros?.map(({ macro }) => [macro, macro] as const) ?? [],
    references: references.map(({ ref, name, scope: origin, comment }) => ({ value: origin === "sdn" ? `+sdn/${name}` : ref, label: comment })),
  });
  // Whoever manages a VNet may be unable to read the cluster's groups
  const isReady = macros !== undefined && (groups !== undefined || level === "vnet");
  const add = (): void => changes.edit(form, undefined, (values, more) => send(place, "POST", list, { ...difference({}, values), group, ...more }), level === "vnet" ? { ...NEW_RULE, type: "forward" } : NEW_RULE);
  const actions = (rule: Rule): RowAction[] => {
    // With the digest, a list that has changed meanwhile cannot make another rule the target
    const target = { group, pos: rule.pos, digest: rule.digest };
    const update = (parameters: object) => () => changes.run((more) => send(place, "PUT", one, { ...parameters, ...target, ...more }));
    const stored = toConfig(rule);
    const count = rules.data?.length ?? 0;
    return [
      { title: "Edit", isDisabled: !isReady, onClick: () => changes.edit(form, stored, (values, more) => send(place, "PUT", one, { ...difference(stored, values), ...target, ...more })) },
      { title: rule.enable ? "Disable" : "Enable", onClick: update({ enable: rule.enable ? 0 : 1 }) },
      { title: "Move up", isDisabled: rule.pos === 0, onClick: update({ moveto: rule.pos - 1 }) },
      { title: "Move down", isDisabled: rule.pos === count - 1, onClick: update({ moveto: rule.pos + 2 }) },
      { title: "Move to the end", isDisabled: rule.pos === count - 1, onClick: update({ moveto: count }) },
      { title: "Remove", onClick: () => changes.remove(`rule ${rule.pos}`, (more) => send(place, "DELETE", one, { ...target, ...more })) },
    ];
  };
  const title = group === undefined ? "Rules" : `Rules of ${group}`;
  return (
    <Section title={title} buttons={mayChange && <Button isDisabled={!isReady} onClick={add}>Add rule</Button>}>
      <p className="q-subtle">The first rule that matches decides. A new rule goes to the top.{level === "node" && " The cluster's rules follow these."}</p>
      <Failure failure={rules.failure} title="The rules could not be read" />
      {changes.view}
      <DataTable
        label={title}
        rows={rules.data}
        hasFailed={rules.failure !== undefined}
        rowKey={(rule) => String(rule.pos)}
        rowName={(rule) => `rule ${rule.pos}`}
        empty="There are no rules."
        columns={[
          { label: "No.", show: (rule) => rule.pos },
          { label: "Action", show: showAction },
          { label: "Source", show: (rule) => rule.source ?? (rule.type === "group" ? "–" : "Any"), isLong: true },
          { label: "Destination", show: (rule) => rule.dest ?? (rule.type === "group" ? "–" : "Any"), isLong: true },
          { label: "Service", show: (rule) => describeService(toConfig(rule)), isLong: true },
          { label: "Hits", show: (rule) => hits.counts.get(rule.pos)?.toLocaleString() ?? "–" },
          { label: "Comment", show: showComment, isLong: true },
        ]}
        actions={mayChange ? actions : undefined}
      />
      {hits.missing.length > 0 && <p className="q-subtle">The hits lack those of {hits.missing.join(", ")}.</p>}
    </Section>
  );
}

function showAction(rule: Rule): ReactNode {
  return (
    <>
      {rule.type.toUpperCase()} {rule.action} {!rule.enable && <HaState state="disabled" tone="neutral" />}
    </>
  );
}

function showComment({ comment, errors }: Rule): ReactNode {
  if (!errors) return comment ?? "–";
  return (
    <>
      {comment} <HaState state="invalid" tone="danger" /> {Object.entries(errors).map(([key, text]) => `${key}: ${text}`).join("; ")}
    </>
  );
}
