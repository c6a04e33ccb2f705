/* Registering an ACME account, and changing its contacts. */

import { useState, type ReactElement } from "react";

import { change, get } from "../api/client";
import { usePolled } from "../api/hooks";
import type { ResultOf } from "../api/operations";
import { useTasks } from "../app/tasksContext";
import { Failure } from "../shared/Failure";
import { CheckField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

const ACCOUNT = "/cluster/acme/account/{name}";

/** The certificate authority is asked for its terms only when the user continues. */
export function AccountDialog({ isFirst, onClose }: { isFirst: boolean; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const known = usePolled("/cluster/acme/directories", {}).data?.map((entry) => entry.url) ?? [];
  const [name, setName] = useState(isFirst ? "default" : "");
  const [contact, setContact] = useState("");
  const [typed, setTyped] = useState<string>();
  const [meta, setMeta] = useState<ResultOf<"GET", "/cluster/acme/meta">>();
  const [agrees, setAgrees] = useState(false);
  const [kid, setKid] = useState("");
  const [hmac, setHmac] = useState("");
  const directory = (typed ?? known[0] ?? "").trim();
  const terms = meta?.termsOfService;
  const submit = async (): Promise<"stay" | undefined> => {
    if (!meta) {
      setMeta(await get("/cluster/acme/meta", { directory }));
      return "stay";
    }
    const binding = meta.externalAccountRequired ? { "eab-kid": kid.trim(), "eab-hmac-key": hmac.trim() } : {};
    tasks.open(await change("POST", "/cluster/acme/account", { name, contact: contact.trim(), directory, tos_url: terms, ...binding }));
    return undefined;
  };
  const choose = (url: string): void => {
    setTyped(url);
    setMeta(undefined);
    setAgrees(false);
  };
  return (
    <FormDialog
      title="Register ACME account"
      size="medium"
      submitLabel={meta ? "Register" : "Continue"}
      failureTitle="The account could not be registered"
      canSubmit={name !== "" && contact !== "" && directory !== "" && (!terms || agrees) && (!meta?.externalAccountRequired || (kid !== "" && hmac !== ""))}
      fields={["name", "contact", "directory"]}
      onSubmit={submit}
      onClose={onClose}
    >
      {(errors) => (
        <>
          <TextField label="Name" value={name} onChange={setName} isRequired fault={errors["name"]} />
          <TextField label="Email" value={contact} onChange={setContact} isRequired autoFocus fault={errors["contact"]} />
          <TextField label="ACME directory" value={directory} onChange={choose} suggestions={known.map((value) => ({ value }))} isRequired fault={errors["directory"]} />
          {terms && <p className="q-mono">{/^https?:\/\//.test(terms) ? <a href={terms} target="_blank" rel="noreferrer">{terms}</a> : terms}</p>}
          {terms && <CheckField label="I accept these terms of service" value={agrees} onChange={setAgrees} />}
          {Boolean(meta?.externalAccountRequired) && (
            <>
              <TextField label="External account's key ID" value={kid} onChange={setKid} isRequired />
              <TextField label="External account's HMAC key" type="password" autoComplete="off" value={hmac} onChange={setHmac} isRequired />
            </>
          )}
        </>
      )}
    </FormDialog>
  );
}

export function ContactDialog({ name, onClose }: { name: string; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const account = usePolled(ACCOUNT, { name });
  const [typed, setTyped] = useState<string>();
  const stored = (account.data?.account as { contact?: string[] } | undefined)?.contact ?? [];
  const contact = typed ?? stored.map((entry) => entry.replace(/^mailto:/, "")).join(",");
  const save = async (): Promise<undefined> => {
    tasks.open(await change("PUT", ACCOUNT, { name, contact: contact.trim() }));
  };
  return (
    <FormDialog title={`ACME account ${name}`} size="medium" submitLabel="Save" edited={[typed]} canSubmit={contact !== ""} fields={["contact"]} onSubmit={save} onClose={onClose}>
      {(errors) => (
        <>
          <Failure failure={account.failure} title="The account could not be read" />
          <TextField label="Email" value={contact} onChange={setTyped} isRequired autoFocus fault={errors["contact"]} />
          <TextField label="ACME directory" value={account.data?.directory ?? ""} onChange={() => undefined} isReadOnly />
        </>
      )}
    </FormDialog>
  );
}
