//! The ways to sign in: passwords and identity providers.

import { may } from "../../api/action";
import { change, declare, remove } from "../../api/actions";
import { useConnection } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { redirectUri } from "../../api/session";
import { Failed, Head, Said, Waiting } from "../../components/basics";
import { ask, type Field, FormButton, More, type Question } from "../../forms/FormDialog";
import { LOCAL } from "./Users";

const nameField = (hint: string, existing?: Resource): Record<string, Field> =>
  existing ? {} : { name: { label: "Name", hint } };

const providerQuestion = (provider?: Resource<"provider">): Question =>
  ask<string>({
    title: provider ? "Edit provider" : "Add provider",
    about: (
      <>
        An identity provider with OpenID Connect. Register this redirect URI there:{" "}
        <code className="mono wrapped">{redirectUri()}</code>
        {provider && " With another issuer, all its users lose their access until you link each one again."}
      </>
    ),
    fields: {
      ...nameField("corp", provider),
      issuer: { label: "Issuer", hint: "https://id.example.org/realms/main", value: provider?.spec.issuer },
      client: { label: "Client ID", hint: "acp", value: provider?.spec.client_id },
      secret: { label: "Client secret", hint: provider ? "unchanged" : "none for a public client", isSecret: true },
      claim: { label: "Claim with the groups", hint: "groups", value: provider?.spec.groups_claim },
    },
    make: ({ name, issuer, client, secret, claim }) => {
      if (!issuer || !client) return "Enter the issuer and the client ID.";
      const fields = { issuer: issuer.trim(), client_id: client.trim(), groups_claim: claim || undefined };
      const made = declare("provider", name, fields, provider);
      if (!secret || (typeof made === "string" && !provider)) return made;
      const { command } = typeof made === "string" ? change(provider!, {}) : made;
      const sent = declare("provider", name, { ...fields, client_secret: secret }, provider);
      // The command reads the secret from a file, so that it can be copied without it.
      return typeof sent === "string" ? sent : { ...sent, command: `${command} --client-secret @FILE` };
    },
  });

const policyQuestion = (local: Resource<"provider"> | undefined, isRequired: boolean): Question => ({
  title: isRequired ? "Make optional" : "Require second factor",
  about: isRequired
    ? "Users who have a second factor keep it. The others sign in with their password alone."
    : "Users without a second factor have to set one up at their next sign-in.",
  make: () => {
    const made = declare("provider", LOCAL, { second_factor: isRequired ? "optional" : "required" }, local);
    return typeof made === "string" ? made : { ...made, label: "Save" };
  },
});

export function Providers() {
  const { resources: all, ready, error, retry } = useResources("provider");
  const isAdmin = may(useConnection().identity?.scope, "admin");
  const local = all.find((one) => one.name === LOCAL);
  const isRequired = local?.spec.second_factor === "required";
  const deletion = (name: string): Question => ({
    title: "Delete provider",
    about: `Nobody can sign in with ${name} any more.`,
    danger: true,
    make: () => remove("provider", name),
  });
  return (
    <section className="sec">
      <Head title="Sign-in methods" more={isAdmin && <FormButton question={providerQuestion()} look="s" />} />
      {!ready ? (
        error ? (
          <Failed error={error} retry={retry} />
        ) : (
          <Waiting rows={1} />
        )
      ) : (
        <ul className="lines">
          <li className="row entry">
            <span className="grow">
              <b>Passwords</b>
              <small className="s3 small">second factor {isRequired ? "required" : "optional"}</small>
            </span>
            {isAdmin && <FormButton question={policyQuestion(local, isRequired)} look="s" />}
          </li>
          {all
            .filter((one) => one !== local)
            .map((provider) => (
              <li key={provider.uid} className="row entry">
                <span className="grow wrapped">
                  <b>{provider.name}</b>
                  <small className="s3 small">{provider.spec.issuer}</small>
                  {provider.reason && (
                    <small className="warn small">
                      <Said text={provider.reason} />
                    </small>
                  )}
                </span>
                {isAdmin && <More questions={[providerQuestion(provider), deletion(provider.name)]} look="s quiet" />}
              </li>
            ))}
        </ul>
      )}
    </section>
  );
}
