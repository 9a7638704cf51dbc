// npm's oidc-provider with one account, which signs in without a form. The file `groups` has its groups. Without that
// file, the account is closed.
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import Provider from "oidc-provider";

const claims = (sub) => ({ sub, email: "eve@example.org", email_verified: true, groups: readFileSync("groups", "utf8").split(",") });

const provider = new Provider("http://127.0.0.1:7391", {
  clients: [
    {
      client_id: "acp",
      client_secret: "a+b c",
      redirect_uris: ["https://127.0.0.1:9943/signin"],
      grant_types: ["authorization_code", "refresh_token"],
    },
  ],
  claims: { email: ["email", "email_verified"], groups: ["groups"] },
  features: { devInteractions: { enabled: false } },
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  findAccount: (_context, accountId) =>
    existsSync("groups") ? { accountId, claims: () => claims(accountId) } : undefined,
});

createServer(async (request, response) => {
  if (!request.url.startsWith("/interaction/")) return provider.callback()(request, response);
  const grant = new provider.Grant({ accountId: "17", clientId: "acp" });
  grant.addOIDCScope("openid email groups");
  await provider.interactionFinished(request, response, { login: { accountId: "17" }, consent: { grantId: await grant.save() } });
}).listen(7391, "127.0.0.1");
