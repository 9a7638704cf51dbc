//! Grants, and the ways to sign in: passwords and identity providers.

import { may, SCOPES } from "../../api/action";
import { change, declare, remove } from "../../api/actions";
import { useConnection } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { redirectUri } from "../../api/session";
import { Failed, Head, Said, Time, Waiting } from "../../components/basics";
import { oneOf } from "../../forms/choices";
import { ask, type Field, FormButton, More, type Question } from "../../forms/FormDialog";
import { LOCAL, optionalList } from "./Users";

const DAY_MS = 86_400_000;
const KEEP = "keep";
const nameField = (hint: string, existing?: Resource): Record<string, Field> =>
  existing ? {} : { name: { label: "Name", hint } };
const grantQuestion = (users: string[], grant?: Resource<"grant">): Question =>
  ask<string>({
    title: grant ? "Edit grant" : "New grant",
    about: "A grant gives users and groups a scope on the whole cluster. The highest scope of a user counts.",
    fields: {
      ...nameField("devs", grant),
      scope: { label: "Scope", choices: SCOPES, value: grant?.spec.may ?? "read" },
      groups: {
        label: "Groups, separated by commas",
        hint: "family, corp:developers",
        value: grant?.spec.groups?.join(","),
      },
      users: {
        label: "Users",
        choices: users,
        many: true,
        value: grant?.spec.users?.join(","),
        only: () => users.length > 0,
      },
      days: {
        label: "Expires",
        value: grant?.spec.until_ms ? KEEP : "",
        choices: [
          ...(grant?.spec.until_ms ? [{ value: KEEP, label: "as before" }] : []),
          { value: "", label: "never" },
          { value: "1", label: "in a day" },
          { value: "7", label: "in a week" },
          { value: "30", label: "in 30 days" },
          { value: "365", label: "in a year" },
        ],
      },
    },
    make: ({ name, scope, groups, users, days }) => {
      const until = days === KEEP ? grant?.spec.until_ms : days ? Date.now() + Number(days) * DAY_MS : undefined;
      const fields = {
        may: oneOf(SCOPES, scope),
        users: optionalList(users),
        groups: optionalList(groups),
        until_ms: until,
      };
      return fields.users || fields.groups ? declare("grant", name, fields, grant) : "Enter a group or select a user.";
    },
  });

export function Grants() {
  const { resources: grants, ready, error, retry } = useResources("grant");
  const users = useResources("user").resources.map((one) => one.name);
  const isAdmin = may(useConnection().identity?.scope, "admin");
  return (
    <section className="sec">
      <Head
        title="Grants"
        beside="for groups, or temporary"
        more={isAdmin && <FormButton question={grantQuestion(users)} look="s" />}
      />
      {!ready && (error ? <Failed error={error} retry={retry} /> : <Waiting rows={1} />)}
      {ready && !grants.length && <p className="s3">No grants</p>}
      <ul className="lines">
        {grants.map((grant) => {
          const { name, spec } = grant;
          const deletion = {
            title: "Delete grant",
            about: `Its users and groups lose the scope ${spec.may} within 5 s, unless they have it in another way.`,
            danger: true,
            make: () => remove("grant", name),
          };
          return (
            <li key={grant.uid} className="row entry">
              <span className="grow wrapped">
                <b>{name}</b> {spec.may}
                <small className="s3 small">
                  {[...(spec.users ?? []), ...(spec.groups ?? []).map((group: string) => `group ${group}`)].join(", ")}
                  {spec.until_ms && (
                    <>
                      {" "}
                      · {spec.until_ms < Date.now() ? "expired" : "until"} <Time ms={spec.until_ms} />
                    </>
                  )}
                </small>
              </span>
              {isAdmin && <More questions={[grantQuestion(users, grant), deletion]} look="s quiet" />}
            </li>
          );
        })}
      </ul>
    </section>
  );
}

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
