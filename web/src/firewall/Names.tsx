/* What rules refer to by name: security groups, aliases and IP sets. */

import { Button } from "@patternfly/react-core";
import { useState, type ReactElement, type ReactNode } from "react";

import type { Polled } from "../api/hooks";
import { HaState } from "../ha/HaState";
import { ALIAS_FORM, difference, entryForm, GROUP_FORM, IP_SET_FORM } from "../logic/firewall";
import { toConfig, type Config, type Form } from "../logic/settings";
import { DataTable, type Column } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { TextField } from "../shared/fields";
import { Section } from "../shared/Section";
import { Rules } from "./Rules";
import { send, useFirewall, type Scope } from "./scope";
import { useChanges } from "./useChanges";

const FILTER_FROM = 20;

export function Groups({ scope }: { scope: Scope }): ReactElement {
  const { place } = scope;
  const groups = useFirewall(place, "groups");
  const [wanted, open] = useState<string>();
  const opened = (groups.data?.find((row) => row.group === wanted) ?? groups.data?.[0])?.group;
  return (
    <>
      <NamedList
        scope={scope}
        title="Security groups"
        list={groups}
        nameOf={(row) => row.group}
        form={() => GROUP_FORM}
        onOpen={open}
        save={async (values, old, more) => {
          await send(place, "POST", "groups", { ...values, rename: old?.group, digest: old?.digest, ...more });
          open(values["group"]?.toLowerCase());
        }}
        remove={({ group }, more) => send(place, "DELETE", "groups/{group}", { group, ...more })}
      />
      {opened !== undefined && <Rules key={opened} scope={scope} group={opened} />}
    </>
  );
}

export function Aliases({ scope }: { scope: Scope }): ReactElement {
  const { place } = scope;
  return (
    <NamedList
      scope={scope}
      title="Aliases"
      list={useFirewall(place, "aliases")}
      nameOf={(row) => row.name}
      form={() => ALIAS_FORM}
      column={{ label: "Address or network", show: (row) => row.cidr }}
      save={(values, old, more) =>
        old ? send(place, "PUT", "aliases/{name}", { ...values, name: old.name, rename: values["name"], digest: old.digest, ...more }) : send(place, "POST", "aliases", { ...values, ...more })
      }
      remove={({ name, digest }, more) => send(place, "DELETE", "aliases/{name}", { name, digest, ...more })}
    />
  );
}

export function IpSets({ scope }: { scope: Scope }): ReactElement {
  const { place } = scope;
  const sets = useFirewall(place, "ipset");
  const [wanted, open] = useState<string>();
  const opened = (sets.data?.find((row) => row.name === wanted) ?? sets.data?.[0])?.name;
  return (
    <>
      <NamedList
        scope={scope}
        title="IP sets"
        list={sets}
        nameOf={(row) => row.name}
        form={() => IP_SET_FORM}
        onOpen={open}
        save={async (values, old, more) => {
          await send(place, "POST", "ipset", { ...values, rename: old?.name, digest: old?.digest, ...more });
          open(values["name"]?.toLowerCase());
        }}
        remove={({ name }, more) => send(place, "DELETE", "ipset/{name}", { name, ...more })}
      />
      {opened !== undefined && <Entries key={opened} scope={scope} name={opened} />}
    </>
  );
}

function Entries({ scope, name }: { scope: Scope; name: string }): ReactElement {
  const { place } = scope;
  return (
    <NamedList
      scope={scope}
      title={`Entries of ${name}`}
      nameLabel="Address"
      // A set can have 100,000 entries: it is read again only after a change
      list={useFirewall(place, "ipset/{name}", { name }, 0)}
      nameOf={(row) => row.cidr}
      form={entryForm}
      column={{ label: "Effect", show: (row) => (row.errors ? <Invalid errors={row.errors} /> : row.nomatch ? "Exception" : "Member") }}
      save={(values, old, more) => {
        const entry = { ...difference({}, values), name, ...more };
        return old ? send(place, "PUT", "ipset/{name}/{cidr}", { ...entry, cidr: old.cidr, digest: old.digest }) : send(place, "POST", "ipset/{name}", entry);
      }}
      remove={({ cidr }, more) => send(place, "DELETE", "ipset/{name}/{cidr}", { name, cidr, ...more })}
    />
  );
}

function Invalid({ errors }: { errors: object }): ReactElement {
  return (
    <>
      <HaState state="invalid" tone="danger" /> {Object.values(errors).join("; ")}
    </>
  );
}

interface ListProps<T> {
  scope: Scope;
  title: string;
  nameLabel?: string;
  list: Polled<T[]>;
  nameOf: (row: T) => string;
  form: (isNew: boolean) => Form;
  column?: Column<T>;
  onOpen?: (name: string) => void;
  save: (values: Config, old: T | undefined, more: object) => Promise<void>;
  remove: (row: T, more: object) => Promise<void>;
}

function NamedList<T extends { comment?: string }>({ scope, title, nameLabel = "Name", list, nameOf, form, column, onOpen, save, remove }: ListProps<T>): ReactElement {
  const changes = useChanges(scope, list.reload);
  const [filter, setFilter] = useState("");
  const wanted = filter.trim().toLowerCase();
  const noun = form(true).title;
  const edit = (row?: T): void => changes.edit(form(!row), row && toConfig(row), (values, more) => save(values, row, more));
  const showName = (row: T): ReactNode =>
    onOpen ? (
      <Button variant="link" isInline onClick={() => onOpen(nameOf(row))}>
        {nameOf(row)}
      </Button>
    ) : (
      nameOf(row)
    );
  return (
    <Section title={title} buttons={scope.mayChange && <Button onClick={() => edit()}>Add {noun}</Button>}>
      <Failure failure={list.failure} title="The list could not be read" />
      {changes.view}
      {(list.data?.length ?? 0) >= FILTER_FROM && <TextField label="Filter" type="search" value={filter} onChange={setFilter} />}
      <DataTable
        label={title}
        rows={list.data?.filter((row) => `${nameOf(row)} ${row.comment ?? ""}`.toLowerCase().includes(wanted))}
        hasFailed={list.failure !== undefined}
        rowKey={nameOf}
        empty={wanted ? "Nothing matches the filter." : "There are none."}
        columns={[{ label: nameLabel, show: showName }, ...(column ? [column] : []), { label: "Comment", show: (row) => row.comment ?? "–", isLong: true }]}
        actions={
          scope.mayChange
            ? (row) => [
                { title: "Edit", onClick: () => edit(row) },
                { title: "Remove", onClick: () => changes.remove(`the ${noun} ${nameOf(row)}`, (more) => remove(row, more)) },
              ]
            : undefined
        }
      />
    </Section>
  );
}
