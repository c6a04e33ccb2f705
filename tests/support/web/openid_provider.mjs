// A real OpenID provider for tests: node openid_provider.mjs WEB_DIRECTORY PORT REDIRECT. It takes any password.
import { createRequire } from "node:module";

const [web, port, redirect] = process.argv.slice(2);
const { default: Provider } = await import(createRequire(`${web}/`).resolve("oidc-provider"));

new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    { client_id: "cluster", client_secret: "s3cret: +&%", redirect_uris: [redirect] },
    { client_id: "public", token_endpoint_auth_method: "none", redirect_uris: [redirect] },
  ],
  pkce: { required: () => true },
  claims: { email: ["email"], profile: ["preferred_username", "given_name", "groups"] },
  findAccount: (_, id) => ({
    accountId: id,
    claims: () => ({ sub: id, preferred_username: `${id}.user`, given_name: "Änn", email: `${id}@example.test`, groups: ["ops", "dev", "no good"] }),
  }),
}).listen(Number(port), "127.0.0.1");
