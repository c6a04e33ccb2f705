/* The browser's side of WebAuthn. Both functions return the key's response as JSON, and throw ApiFailure. */

import { fromBase64Url, toBase64Url } from "../logic/base64";
import { addressProblem, type KeyOptions } from "../logic/secondFactor";
import { ApiFailure } from "./failure";

const REFUSED = 400;
const REASONS: Readonly<Record<string, string>> = {
  InvalidStateError: "This key is registered already.",
  NotAllowedError: "No registered key was touched in time, or the browser does not trust this node's certificate.",
};

export async function createKey(options: KeyOptions): Promise<string> {
  const key = await ask(options, (publicKey) => navigator.credentials.create({ publicKey: publicKey as PublicKeyCredentialCreationOptions }));
  const { attestationObject, clientDataJSON } = key.response as AuthenticatorAttestationResponse;
  return described(key, options, { attestationObject, clientDataJSON });
}

export async function signWithKey(options: KeyOptions): Promise<string> {
  const key = await ask(options, (publicKey) => navigator.credentials.get({ publicKey: publicKey as PublicKeyCredentialRequestOptions }));
  const { authenticatorData, clientDataJSON, signature } = key.response as AuthenticatorAssertionResponse;
  return described(key, options, { authenticatorData, clientDataJSON, signature });
}

async function ask(options: KeyOptions, ceremony: (publicKey: unknown) => Promise<Credential | null>): Promise<PublicKeyCredential> {
  const problem = addressProblem(location.hostname, options.rpId);
  if (problem) throw new ApiFailure(REFUSED, problem);
  const withId = (entry: { id: string }): object => ({ ...entry, id: fromBase64Url(entry.id) });
  try {
    const key = await ceremony({
      ...options,
      challenge: fromBase64Url(options.challenge),
      user: options.user && withId(options.user),
      allowCredentials: options.allowCredentials?.map(withId),
      excludeCredentials: options.excludeCredentials?.map(withId),
    });
    if (key === null) throw new Error("The browser returned no key.");
    return key as PublicKeyCredential;
  } catch (error) {
    const { name, message } = error as Error;
    throw new ApiFailure(REFUSED, REASONS[name] ?? message);
  }
}

function described(key: PublicKeyCredential, options: KeyOptions, parts: Record<string, ArrayBuffer>): string {
  const response = Object.fromEntries(Object.entries(parts).map(([name, data]) => [name, toBase64Url(data)]));
  return JSON.stringify({ id: key.id, type: key.type, rawId: toBase64Url(key.rawId), challenge: options.challenge, response });
}
