/* Adding and editing a DNS plugin. */

import { Alert } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import type { ResultOf } from "../api/operations";
import { encodeText } from "../logic/base64";
import { AreaField, CheckField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

export type Plugin = ResultOf<"GET", "/cluster/acme/plugins/{id}">;
type Fields = Record<string, { description?: string }>;

export function PluginDialog({ stored, onClose }: { stored: Plugin | undefined; onClose: () => void }): ReactElement {
  const hooks = usePolled("/cluster/acme/challenge-schema", {}).data;
  const [id, setId] = useState(stored?.plugin ?? "");
  const [api, setApi] = useState(stored?.api ?? "");
  const [data, setData] = useState(stored?.data ?? "");
  const [delay, setDelay] = useState(String(stored?.["validation-delay"] ?? 30));
  const [isEnabled, setEnabled] = useState(!stored?.disable);
  const hook = hooks?.find((entry) => entry.id === api);
  const variables = Object.entries((hook?.schema as { fields?: Fields } | undefined)?.fields ?? {});
  const save = async (): Promise<undefined> => {
    const values = { id, data: encodeText(data), "validation-delay": Number(delay), disable: !isEnabled };
    if (stored) await change("PUT", "/cluster/acme/plugins/{id}", { ...values, api: api === stored.api ? undefined : api, digest: stored.digest });
    else await change("POST", "/cluster/acme/plugins", { ...values, api, type: "dns" });
  };
  return (
    <FormDialog title={stored ? `DNS plugin ${id}` : "Add DNS plugin"} size="medium" submitLabel="Save" edited={stored && [api, data, delay, isEnabled]} canSubmit={id !== "" && api !== "" && /^\d+$/.test(delay)} fields={["id", "api", "data", "validation-delay"]} onSubmit={save} onClose={onClose}>
      {(errors) => (
        <>
          {hooks?.length === 0 && <Alert variant="warning" isInline title="DNS plugins need the package acme.sh on each node that uses them." />}
          {!stored && <TextField label="Name" value={id} onChange={setId} isRequired autoFocus fault={errors["id"]} />}
          <TextField label="DNS hook" value={api} onChange={setApi} suggestions={hooks?.map((entry) => ({ value: entry.id, label: entry.name })) ?? []} hint={hook?.name} placeholder="e.g. cf" isRequired fault={errors["api"]} />
          <AreaField
            label="Variables"
            value={data}
            onChange={setData}
            rows={4}
            placeholder="KEY=VALUE"
            hint={variables.map(([name, field]) => <div key={name}><code>{name}</code>: {field.description}</div>)}
            fault={errors["data"]}
          />
          <TextField label="Validation delay (seconds)" value={delay} onChange={setDelay} inputMode="numeric" fault={errors["validation-delay"]} />
          <CheckField label="Enabled" value={isEnabled} onChange={setEnabled} />
        </>
      )}
    </FormDialog>
  );
}
