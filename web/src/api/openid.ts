/* The browser's part of an OpenID login: going to the provider, and coming back. */

import { send } from "./transport";

const KEY = "quorate-openid";

/** Leave for the provider. Throws ApiFailure. */
export async function visitProvider(realm: string): Promise<void> {
  const { data } = await send("POST", "/access/openid/auth-url", { realm, "redirect-url": location.origin }, {});
  sessionStorage.setItem(KEY, JSON.stringify([new URL(data).searchParams.get("state"), location.hash]));
  location.assign(data);
}

/** Take the provider's response out of the address. A text says why it is no login: one that this tab has not begun
 * could log its user in as somebody else. */
export function takeResponse(): { state: string; code: string } | string | undefined {
  const query = new URLSearchParams(location.search);
  const [state, code] = [query.get("state"), query.get("code")];
  if (state === null) return undefined;
  const [expected, place] = JSON.parse(sessionStorage.getItem(KEY) ?? "[]") as (string | undefined)[];
  sessionStorage.removeItem(KEY);
  location.replace(location.pathname + location.search + (place || "#/"));
  history.replaceState(null, "", location.pathname + location.hash);
  if (state !== expected) return "That login was not begun in this tab. Please try again.";
  return code === null ? "The provider has not confirmed the login." : { state, code };
}
