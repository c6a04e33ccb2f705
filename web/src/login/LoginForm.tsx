/* User, password, realm; then the second factor if one is set. Used by the login page and the dialog that
   appears when a session has ended. */

import { ActionGroup, Button, Form } from "@patternfly/react-core";
import { useEffect, useState, type ReactElement } from "react";

import type { ApiFailure } from "../api/failure";
import type { Realm } from "../api/model";
import { visitProvider } from "../api/openid";
import { logIn, type Challenge } from "../api/session";
import { send } from "../api/transport";
import { FIRST_REALM, realmAmong, userOf } from "../logic/realm";
import { Failure } from "../shared/Failure";
import { ChoiceField, TextField } from "../shared/fields";
import { useSubmit } from "../shared/useSubmit";
import { SecondFactor } from "./SecondFactor";

const PRESET: Realm[] = [
  { realm: "pam", type: "pam", comment: "Linux PAM standard authentication" },
  { realm: "pve", type: "pve", comment: "Proxmox VE authentication server" },
];
const REALM_KEY = "quorate-realm";

export function LoginForm({ username, onOther }: { username?: string; onOther?: () => void }): ReactElement {
  const [name, setName] = useState(username ?? "");
  const [password, setPassword] = useState("");
  const [realms, setRealms] = useState(PRESET);
  const [realm, setRealm] = useState(() => localStorage.getItem(REALM_KEY) ?? FIRST_REALM);
  const [challenge, setChallenge] = useState<Challenge>();
  const submit = useSubmit();

  useEffect(() => {
    const abort = new AbortController();
    send("GET", "/access/domains", {}, {}, abort.signal).then(
      ({ data }) => {
        if (data.length > 0) setRealms(data);
        setRealm((present) => realmAmong(data, localStorage.getItem(REALM_KEY), present));
      },
      () => undefined, // the preset ones exist everywhere
    );
    return () => abort.abort();
  }, []);

  const chosen = username?.split("@").at(-1) ?? realm;
  const isOpenId = realms.some((entry) => entry.realm === chosen && entry.type === "openid");
  const enter = async (): Promise<void> => {
    if (isOpenId) {
      localStorage.setItem(REALM_KEY, chosen);
      return visitProvider(chosen);
    }
    const found = await logIn(username ?? userOf(name, realm, realms).userid, password);
    if (found) setChallenge(found);
    else localStorage.setItem(REALM_KEY, realm);
  };

  if (challenge) {
    return <SecondFactor challenge={challenge} onBack={() => setChallenge(undefined)} />;
  }
  return (
    <Form
      onSubmit={(event) => {
        event.preventDefault();
        if (!submit.busy) void submit.run(enter);
      }}
    >
      <Failure failure={submit.failure} title={loginTitle(submit.failure)} />
      {!isOpenId && (
        <>
          <TextField
            label="User name"
            value={name}
            onChange={setName}
            autoComplete="username"
            isRequired
            isReadOnly={username !== undefined}
            autoFocus={username === undefined}
          />
          <TextField
            label="Password"
            type="password"
            value={password}
            onChange={setPassword}
            autoComplete="current-password"
            isRequired
            autoFocus={username !== undefined}
          />
        </>
      )}
      {username === undefined && (
        <ChoiceField
          label="Realm"
          value={realm}
          onChange={setRealm}
          choices={realms.map((entry) => [entry.realm, entry.comment || entry.realm] as const)}
        />
      )}
      <ActionGroup>
        <Button type="submit" isBlock isDisabled={submit.busy || (!isOpenId && (name === "" || password === ""))} isLoading={submit.busy}>
          {isOpenId ? "Log in at the provider" : "Log in"}
        </Button>
        {onOther && (
          <Button variant="link" isBlock onClick={onOther}>
            Log out instead
          </Button>
        )}
      </ActionGroup>
    </Form>
  );
}

function loginTitle(failure: ApiFailure | undefined): string {
  return failure?.status === 401 ? "Login failed. Please try again" : "Login failed";
}
