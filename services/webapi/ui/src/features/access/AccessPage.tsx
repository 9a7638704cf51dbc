//! Access: users, sessions, grants, sign-in methods, API keys, join requests, join tokens, and roles of nodes.

import { useNavigate, useSearch } from "@tanstack/react-router";
import { may } from "../../api/action";
import { revokeKey, revokeToken, setRole, setVoters } from "../../api/actions";
import { useApi } from "../../api/client";
import { useConnection, useJoinRequests, useMembers, useQuorum } from "../../api/live";
import type { Role } from "../../api/schema";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { ActionButton } from "../../components/ActionButton";
import { Head, Time } from "../../components/basics";
import { ErrorBoundary } from "../../components/ErrorBoundary";
import { ask, type Field, FormButton, listOf, type Question } from "../../forms/FormDialog";
import { browserSince, some, span } from "../../lib/format";
import { AddNodeButton } from "../nodes";
import { ResourceSection, ResourceSections } from "../objects";
import { Certificates } from "./Certificates";
import { Joining } from "./Joining";
import { Keys } from "./Keys";
import { Providers } from "./Providers";
import { Sessions } from "./Sessions";
import { UserPanel, Users } from "./Users";

/** Browsers that are listed, the newest. */
const BROWSERS_MAX = 6;

export function AccessPage() {
  const keys = useApi("/v1/keys", { limit: 1000 });
  const { data: requests } = useJoinRequests();
  const { data: tokens } = useApi("/v1/tokens", {});
  const { data: roles } = useApi("/v1/roles", {});
  const { identity } = useConnection();
  const { show } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const asked = requests?.items ?? [];
  const browsers = (keys.data?.items ?? []).filter((key) => browserSince(key.name));
  return (
    <Page title="Access" isNow panel={show && <UserPanel name={show} close={() => void navigate({ to: "/access" })} />}>
      <div className="columns access">
        <div>
          <ErrorBoundary part="The list of users">
            <Users shown={show} />
            <Sessions />
            <ResourceSection kind="grant" />
            <Providers />
            <ResourceSections page="access" except={["user", "grant", "provider"]} />
          </ErrorBoundary>
          <Keys />
          <Roles roles={roles?.items ?? []} />
        </div>
        <div className="stack">
          {asked.length > 0 && <Head title={some(asked.length, "pending join request")} />}
          {asked.map((one) => (
            <Joining key={one.request} asked={one} />
          ))}
          <section className={asked.length ? "sec" : ""}>
            <Head title="Join tokens" beside="anyone with a token can join a node" />
            <ul className="lines">
              {(tokens?.items ?? []).map((one) => (
                <li key={one.uid} className="row" style={{ minHeight: 44 }}>
                  <span className="grow">
                    <b>…{one.uid.slice(-4)}</b> for {some(one.uses_left, "node")}
                    <small className="s3 small">expires in {span(one.expires_ms - Date.now())}</small>
                  </span>
                  <ActionButton action={revokeToken(one.uid)} look="s" />
                </li>
              ))}
            </ul>
            <AddNodeButton />
          </section>
          <Certificates />
          {browsers.length > 0 && (
            <section className="sec">
              <Head title="Sign-in links" beside="browsers that signed in with one" />
              <ul className="lines">
                {browsers
                  .slice(-BROWSERS_MAX)
                  .reverse()
                  .map((key) => (
                    <li key={key.uid} className="row" style={{ minHeight: 36 }}>
                      <span className="grow">
                        Signed in <Time ms={key.created_ms} /> {key.name === identity?.name && <b>· this browser</b>}
                      </span>
                      <ActionButton action={revokeKey(key.name)} look="s" />
                    </li>
                  ))}
              </ul>
            </section>
          )}
        </div>
      </div>
    </Page>
  );
}

/** The form of a new or an existing role. */
const roleQuestion = (nodes: string[], role?: Role): Question =>
  ask({
    title: role ? "Edit" : "New role",
    about: "The services of a role run only on the nodes that have the role.",
    fields: {
      ...(role ? {} : { name: { label: "Name", hint: "web" } }),
      units: { label: "Services, separated by commas", hint: "webapi", value: role?.units.join(",") },
      on: { label: "Nodes", choices: nodes, many: true, value: role?.nodes.join(",") },
    } as Record<"name" | "units" | "on", Field>,
    make: ({ name, units, on }) =>
      !role && !name
        ? "Enter a name."
        : !units
          ? "Enter a service."
          : setRole(role?.name ?? name, listOf(units), listOf(on)),
  });

const voterQuestion = (wanted: number): Question =>
  ask({
    title: "Voters",
    about:
      "Voters keep the log of the cluster. With three voters, one may fail; with five, two. The cluster selects the nodes.",
    fields: { count: { label: "Voters", choices: ["1", "3", "5"], value: String(wanted) } },
    make: ({ count }) => (Number(count) === wanted ? "Select another number." : setVoters(Number(count))),
  });

function Roles({ roles }: { roles: Role[] }) {
  const members = useMembers();
  const quorum = useQuorum();
  const isAdmin = may(useConnection().identity?.scope, "admin");
  if (!roles.length) return null;
  return (
    <section className="sec">
      <Head
        title="Node roles"
        beside="services that run on some nodes only"
        more={isAdmin && <FormButton question={roleQuestion(members.map((one) => one.name))} look="s" />}
      />
      <div className="scroll" tabIndex={0}>
        <table className="matrix images">
          <thead>
            <tr>
              <td />
              <td className="optional" />
              {members.map((member) => (
                <th key={member.uid}>{member.name}</th>
              ))}
            </tr>
          </thead>
          <tbody>
            {roles.map((role) => (
              <tr key={role.name}>
                <th scope="row">
                  <b>{role.name}</b>
                </th>
                <td className="s3 small optional" style={{ textAlign: "left" }}>
                  {[...role.units, role.name === "controller" && "selected by the cluster"].filter(Boolean).join(", ")}
                </td>
                {members.map((member) => (
                  <td key={member.uid}>
                    {role.nodes.includes(member.name) ? (
                      <i className="has" role="img" aria-label="yes" />
                    ) : (
                      <span className="s3">–</span>
                    )}
                  </td>
                ))}
                <td>
                  {isAdmin && (
                    <FormButton
                      question={
                        role.name === "controller"
                          ? voterQuestion(quorum?.max_voters ?? 1)
                          : roleQuestion(
                              members.map((one) => one.name),
                              role,
                            )
                      }
                      look="s quiet"
                    />
                  )}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}
