/* The second step of a login: a security key, a code or a recovery key. */

import { ActionGroup, Button, Form } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { signWithKey } from "../api/securityKey";
import { answerChallenge, type Challenge } from "../api/session";
import { offerOf, type FactorKind } from "../logic/secondFactor";
import { Failure } from "../shared/Failure";
import { ChoiceField, TextField } from "../shared/fields";
import { useSubmit } from "../shared/useSubmit";

const LABELS: Record<FactorKind, string> = { webauthn: "Security key", totp: "Code of the authenticator app", recovery: "Recovery key" };

export function SecondFactor({ challenge, onBack }: { challenge: Challenge; onBack: () => void }): ReactElement {
  const offer = offerOf(challenge.ticket);
  const [kind, setKind] = useState(offer.kinds[0] ?? "totp");
  const [code, setCode] = useState("");
  const submit = useSubmit();
  const key = kind === "webauthn" ? offer.key : undefined;
  const answer = async (): Promise<void> => answerChallenge(challenge, `${kind}:${key ? await signWithKey(key) : code.trim()}`);
  return (
    <Form
      onSubmit={(event) => {
        event.preventDefault();
        if (!submit.busy) void submit.run(answer);
      }}
    >
      <Failure failure={submit.failure} title="The second factor was refused" />
      <p>The password is right. {challenge.username} has a second factor.</p>
      <ChoiceField label="Second factor" value={kind} onChange={setKind} choices={offer.kinds.map((each) => [each, LABELS[each]] as const)} />
      {key ? (
        <p>Use the key within two minutes. After that, go back and enter the password again.</p>
      ) : (
        <TextField
          label={kind === "totp" ? "Code" : "Recovery key"}
          value={code}
          onChange={setCode}
          autoComplete="one-time-code"
          inputMode={kind === "totp" ? "numeric" : "text"}
          isRequired
          autoFocus
        />
      )}
      <ActionGroup>
        <Button type="submit" isBlock isDisabled={submit.busy || (!key && code.trim() === "")} isLoading={submit.busy} autoFocus={Boolean(key)}>
          {key ? "Use the key" : "Confirm"}
        </Button>
        <Button variant="link" isBlock onClick={onBack} isDisabled={submit.busy}>
          Back
        </Button>
      </ActionGroup>
    </Form>
  );
}
