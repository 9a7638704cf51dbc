//! The list of users, and the dialogs that add and change them.

import { Modal } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { useState } from "react";
import { type Action, may, SCOPES } from "../../api/action";
import { declare, linkUser, remove, resetUser } from "../../api/actions";
import { useApi } from "../../api/client";
import type { ApiResponse } from "../../api/connection";
import { useConnection, useLacksAccount } from "../../api/live";
import { hasField } from "../../api/request";
import { type Resource, statusOf } from "../../api/resource";
import { useResource, useResources } from "../../api/resources";
import type { Key, ResetUserReply, UserSpec } from "../../api/schema";
import { setupUrl } from "../../api/session";
import { Panel } from "../../app/Page";
import { Command } from "../../components/ActionButton";
import { Failed, Said, Time, Waiting } from "../../components/basics";
import { oneOf } from "../../forms/choices";
import { ask, type Field, FormButton, listOf, More, type Opener, type Question } from "../../forms/FormDialog";
import { PlannedDialog } from "../../forms/PlannedDialog";
import { listed, some } from "../../lib/format";
import { UndoChanges } from "../events";
import { ScopeBars, ScopeHeads } from "./Keys";

/** The provider of users with a password. */
export const LOCAL = "local";
export const providerOf = ({ spec }: { spec: UserSpec }): string | undefined =>
  spec.provider === LOCAL ? undefined : (spec.provider ?? undefined);
/** An empty list removes its field from a spec. */
export const optionalList = (text = ""): string[] | undefined => (listOf(text).length ? listOf(text) : undefined);

type FormValues = Record<string, string>;
const isExternal = ({ provider }: FormValues): boolean => !!provider && provider !== LOCAL;
const fieldsOf = (spec: UserSpec, roleLabel = "Role"): Record<string, Field> => ({
  display: { label: "Full name", hint: "optional", value: spec.display },
  scope: { label: roleLabel, choices: [{ value: "", label: "only from grants" }, ...SCOPES], value: spec.may },
  groups: { label: "Groups, separated by commas", hint: "optional", value: spec.groups?.join(",") },
});
const specOf = ({ display, scope, groups }: FormValues): UserSpec => ({
  display: display || undefined,
  may: oneOf(SCOPES, scope),
  groups: optionalList(groups),
});

const newUser = (providers: string[], projects: string[], isFirst: boolean): Question =>
  ask<string>({
    title: isFirst ? "Create your user account" : "Add user",
    about: "A user with a password gets a link to set it.",
    fields: {
      name: { label: "Name", hint: "anna" },
      project: {
        label: "Project",
        choices: [{ value: "", label: "the whole cluster" }, ...projects],
        value: "",
        only: () => projects.length > 0,
      },
      ...fieldsOf({ may: isFirst ? "admin" : "read" }),
      provider: {
        label: "Signs in with",
        choices: [{ value: LOCAL, label: "a password" }, ...providers],
        value: LOCAL,
        only: () => providers.length > 0,
      },
      login: { label: "Login at the provider", hint: "anna@example.org", only: isExternal },
    },
    make: (values) => {
      const { name = "", provider, login, project } = values;
      const { may, ...spec } = specOf(values);
      if (isExternal(values) && !login) return "Enter the login.";
      if (project && (!may || may === "admin")) return "In a project, choose a role from read to write.";
      const made = declare("user", name, {
        ...spec,
        may: project ? undefined : may,
        ...(isExternal(values) && { provider, login }),
      });
      if (typeof made === "string") return made;
      const link = isExternal(values) ? undefined : resetUser(name);
      const grant =
        project &&
        may &&
        (declare("grant", `${name}-${project}`, { users: [name], may, projects: [project] }) as Action);
      return {
        ...made,
        label: "Add",
        command: grant ? `${made.command} && ${grant.command}` : made.command,
        next: grant ? { ...grant, next: link } : link,
      };
    },
  });

type Grant = Resource<"grant">;
const placesOf = ({ spec }: Grant): string[] => [...(spec.projects ?? []), ...(spec.systems ?? [])];

/** The grants that give a user projects or systems. */
function confinedGrants(user: Resource<"user">, grants: Grant[]): Grant[] {
  const groups = statusOf(user).groups ?? [];
  const isNamed = ({ spec }: Grant) =>
    spec.users?.includes(user.name) || spec.groups?.some((group) => groups.includes(group));
  return grants.filter((grant) => isNamed(grant) && placesOf(grant).length > 0);
}

/** Each role has its own field. A grant that also names other people is not changed here. */
function editUser(user: Resource<"user">, grants: Grant[]): Question {
  const own = confinedGrants(user, grants).filter(({ spec }) => spec.users?.length === 1 && !spec.groups?.length);
  const choices = SCOPES.filter((scope) => scope !== "admin");
  const { display, ...general } = fieldsOf(user.spec, "Role on the whole cluster");
  const roles = own.map((grant) => [
    grant.uid,
    { label: `Role in ${placesOf(grant).join(", ")}`, choices, value: grant.spec.may },
  ]);
  return ask<string>({
    title: "Edit user",
    about: (
      <>
        <b>{user.name}</b>
        <AccessReason name={user.name} />
      </>
    ),
    fields: { display, ...Object.fromEntries(roles), ...general },
    make: (values) => {
      const changes = [
        ...own.map((grant) => declare("grant", grant.name, { may: oneOf(SCOPES, values[grant.uid]) }, grant)),
        declare("user", user.name, specOf(values), user),
      ].filter((change) => typeof change !== "string");
      if (!changes.length) return "No changes yet.";
      const first = changes.reduceRight((next, change) => ({ ...change, next }));
      return { ...first, label: "Save", command: changes.map(({ command }) => command).join(" && ") };
    },
  });
}

interface Surroundings {
  keys: Key[];
  grants: Grant[];
  isMe: boolean;
  done: (answer: ApiResponse) => void;
}

function questionsOf(
  user: Resource<"user">,
  { keys, grants, isMe, done }: Surroundings,
): (Question | Opener | false)[] {
  const { name, spec } = user;
  const set = (fields: UserSpec, label = "Save") => {
    const made = declare("user", name, fields, user);
    return typeof made === "string" ? made : { ...made, label };
  };
  const owned = keys.filter((key) => key.owner === user.uid).map((key) => key.name);
  const own = isMe ? "This is your own account. " : "";
  const effect = `${own}${name} is signed out everywhere.${owned.length ? ` ${some(owned.length, "API key stops", "API keys stop")} working: ${listed(owned, 20)}.` : ""}`;
  const isLocal = !providerOf(user);
  const planned = (title: string, action: Action, danger = false): Opener => ({
    title,
    danger,
    dialog: (close) => <PlannedDialog title={title} about={own} action={action} close={close} done={done} />,
  });
  return [
    editUser(user, grants),
    user.state === "unlinked" &&
      ask<string>({
        title: "Link user",
        about: `The provider of ${name} has another issuer now. The next person who signs in there with this login becomes ${name}, and gets the API keys.`,
        fields: { login: { label: "Login at the provider", hint: "anna@example.org" } },
        make: ({ login }) => (login?.trim() ? linkUser(name, login.trim()) : "Enter the login."),
      }),
    isLocal && planned("Reset password", resetUser(name)),
    isLocal && !!statusOf(user).second_factor && planned("Reset second factor", resetUser(name, true)),
    spec.disabled
      ? {
          title: "Enable user",
          about: `${name} can sign in again, and the API keys of this user work again.`,
          make: () => set({ disabled: false }, "Enable"),
        }
      : {
          title: "Disable user",
          about: `${effect} You can enable the user again.`,
          danger: true,
          make: () => set({ disabled: true }, "Disable"),
        },
    planned("Delete user", remove("user", name), true),
  ];
}

export function Users({ shown }: { shown: string | undefined }) {
  const { resources: users, ready, error, retry } = useResources("user");
  const providers = useResources("provider")
    .resources.map((one) => one.name)
    .filter((name) => name !== LOCAL);
  const keys = useApi("/v1/keys", { limit: 1000 }).data?.items ?? [];
  const { identity } = useConnection();
  const isAdmin = may(identity?.scope, "admin");
  const projects = useResources("project").resources.map(({ name }) => name);
  const grants = useResources("grant").resources;
  const isFirst = useLacksAccount();
  const [setup, setSetup] = useState<{ url: string; isOwn: boolean }>();
  const done = ({ body }: ApiResponse) => {
    if (hasField<ResetUserReply>(body, "secret") && body.secret)
      setSetup({ url: setupUrl(body.secret), isOwn: identity?.kind !== "user" && users.length < 2 });
  };
  return (
    <section>
      <div className="row wraps">
        <h1 className="say grow">{!ready ? "Users" : users.length ? some(users.length, "user") : "No users yet"}</h1>
        {isAdmin && ready && (
          <FormButton question={newUser(providers, projects, isFirst)} look={isFirst ? "pri" : ""} done={done} />
        )}
      </div>
      <p className="s2 small" style={{ marginBottom: 8 }}>
        {ready && !users.length
          ? "With an account you sign in with a password, and the events show your name."
          : "Each scope includes those to its left."}
      </p>
      {!ready && (error ? <Failed error={error} retry={retry} /> : <Waiting rows={3} />)}
      {users.length > 0 && (
        <div className="scroll" tabIndex={0}>
          <table className="keys">
            <thead>
              <tr>
                <th>User</th>
                <ScopeHeads />
                <th className="optional">Second factor</th>
                <th>Last sign-in</th>
                <td />
              </tr>
            </thead>
            <tbody>
              {users.map((user) => {
                const { state, scope, second_factor: hasCode, signed_in_ms: last } = statusOf(user);
                const places = [...new Set(confinedGrants(user, grants).flatMap(placesOf))];
                return (
                  <tr key={user.uid} data-shown={user.name === shown || undefined}>
                    <td className="ell name">
                      <Link to="/access" search={{ show: user.name }}>
                        <b>{user.name}</b> <span className="s3 optional">{user.spec.display}</span>
                        {places.length > 0 && <span className="s3"> in {listed(places, 3)}</span>}
                      </Link>
                    </td>
                    <ScopeBars scope={scope} />
                    <td className="optional">
                      {providerOf(user) ? (
                        <span className="s3">by {providerOf(user)}</span>
                      ) : hasCode ? (
                        "app"
                      ) : (
                        <span className={state === "active" ? "warn" : "s3"}>none</span>
                      )}
                    </td>
                    <td>
                      {state && state !== "active" ? (
                        <span className={state === "suspended" || state === "unlinked" ? "warn" : "s3"}>{state}</span>
                      ) : last ? (
                        <Time ms={last} />
                      ) : (
                        <span className="s3">never</span>
                      )}
                    </td>
                    <td className="r">
                      {isAdmin && (
                        <More
                          questions={questionsOf(user, { keys, grants, isMe: user.uid === identity?.user, done })}
                          look="s quiet"
                          done={done}
                        />
                      )}
                    </td>
                  </tr>
                );
              })}
            </tbody>
          </table>
        </div>
      )}
      {setup && (
        <Modal
          opened
          onClose={() => setSetup(undefined)}
          closeOnClickOutside={false}
          title={<b>Setup link</b>}
          size={460}
          centered
        >
          <div className="stack">
            <p className="s2">
              Anyone with this link can set the user's password. It works once, for a day, and is shown only now.
            </p>
            <Command text={setup.url} />
            {setup.isOwn && (
              <a className="btn pri" href={setup.url}>
                Set password now
              </a>
            )}
          </div>
        </Modal>
      )}
    </section>
  );
}

/** The server's explanation of a user's scope. */
export function AccessReason({ name }: { name: string }) {
  const { data, error } = useApi("/v1/users/{name}/access", { name });
  if (!data) return error ? <Failed error={error} /> : <Waiting rows={1} />;
  return (
    <p className="s2 wrapped">
      <b>{data.scope ? `Scope ${data.scope}` : "No access"}</b>: <Said text={data.reason} />
    </p>
  );
}

export function UserPanel({ name, close }: { name: string; close: () => void }) {
  const user = useResource("user", name);
  const [spec, groups] = [user?.spec, user && statusOf(user).groups];
  return (
    <Panel title={`Access of ${name}`} close={close}>
      <AccessReason name={name} />
      {spec?.login && (
        <p className="s2 wrapped">
          Login at {spec.provider}: {spec.login}
        </p>
      )}
      {!!groups?.length && <p className="s2 wrapped">Groups: {groups.join(", ")}</p>}
      <Link to="/events" search={{ by: name }} className="btn">
        Show events
      </Link>
      <UndoChanges by={`user/${name}`} look="" />
    </Panel>
  );
}
