/* Adding a security key or recovery keys to a user. */

import { Alert } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { createKey } from "../api/securityKey";
import { current } from "../api/session";
import { addressProblem, type KeyOptions } from "../logic/secondFactor";
import { AreaField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

const PATH = "/access/tfa/{userid}";

export interface FactorProps {
  userid: string;
  onClose: () => void;
}

interface OwnPassword {
  /** Undefined for root@pam, who needs none. */
  value: string | undefined;
  field: (errors: Readonly<Record<string, string>>) => ReactElement | null;
}

/** The password with which the user who is logged in confirms a change of second factors. */
export function useOwnPassword(): OwnPassword {
  const [value, setValue] = useState("");
  if (current()?.username === "root@pam") return { value: undefined, field: () => null };
  return {
    value,
    field: (errors) => <TextField label="Your password" type="password" value={value} onChange={setValue} autoComplete="current-password" isRequired fault={errors["password"]} />,
  };
}

export function AddSecurityKey({ userid, onClose }: FactorProps): ReactElement {
  const [description, setDescription] = useState("");
  const password = useOwnPassword();
  const problem = addressProblem(location.hostname);
  const register = async (): Promise<undefined> => {
    const common = { userid, type: "webauthn", password: password.value } as const;
    const begun = await change("POST", PATH, { ...common, description: description.trim() });
    const options = (JSON.parse(begun.challenge ?? "") as { publicKey: KeyOptions }).publicKey;
    await change("POST", PATH, { ...common, challenge: options.challenge, value: await createKey(options) });
  };
  return (
    <FormDialog
      title={`Security key for ${userid}`}
      description="The key is bound to the ID in Datacenter → Options → WebAuthn Settings. Changing that ID makes all keys useless, so add recovery keys too."
      submitLabel="Register"
      canSubmit={!problem && description.trim() !== "" && password.value !== ""}
      onSubmit={register}
      onClose={onClose}
      fields={["description", "password"]}
    >
      {(errors) => (
        <>
          {problem && <Alert variant="warning" isInline title={problem} />}
          <TextField label="Description" value={description} onChange={setDescription} isRequired autoFocus placeholder="e.g. key ring" fault={errors["description"]} />
          {password.field(errors)}
        </>
      )}
    </FormDialog>
  );
}

export function AddRecoveryKeys({ userid, onClose }: FactorProps): ReactElement {
  const [keys, setKeys] = useState<string[]>();
  const password = useOwnPassword();
  const create = async (): Promise<"stay" | undefined> => {
    if (keys) return undefined;
    setKeys((await change("POST", PATH, { userid, type: "recovery", password: password.value })).recovery);
    return "stay";
  };
  return (
    <FormDialog
      title={`Recovery keys for ${userid}`}
      description="Each replaces the second factor for one login. They are shown only once."
      submitLabel={keys ? "I have saved them" : "Create"}
      canSubmit={password.value !== ""}
      onSubmit={create}
      onClose={onClose}
      fields={["password"]}
    >
      {(errors) => (keys ? <AreaField label="Recovery keys" value={keys.join("\n")} onChange={() => undefined} rows={keys.length} isReadOnly /> : password.field(errors))}
    </FormDialog>
  );
}
