//! Access: API keys, join requests, join tokens, browser sessions, and roles of nodes.

import { Modal, NativeSelect, TextInput } from "@mantine/core";
import { IconKey } from "@tabler/icons-react";
import { useQueryClient } from "@tanstack/react-query";
import { useState } from "react";
import { createKey, createToken, may, revokeKey, revokeToken, setRole, setVoters } from "../actions";
import { useAsked, useLink, useMembers, useQuorum } from "../api/live";
import type { Asked, Key, List, Role, Token } from "../api/shapes";
import { ask, AskButton, listOf, type Field, type Question } from "../parts/ask";
import { Failed, Head, Time, Waiting } from "../parts/bits";
import { Cmd } from "../parts/cmd";
import { Command, Do } from "../parts/do";
import { Joining } from "../parts/joining";
import { Page } from "../parts/page";
import { useStory, type Line } from "../parts/story";
import { browserSince, some, span } from "../words";

/** Browsers that are listed, the newest. */
const BROWSERS_MAX = 6;
const SCOPES = ["read", "operate", "write", "admin"];

export function AccessPage() {
  const keys = useAsked<List<Key>>("/v1/keys?limit=1000");
  const { data: requests } = useAsked<List<Asked>>("/v1/requests");
  const { data: tokens } = useAsked<List<Token>>("/v1/tokens");
  const { data: roles } = useAsked<List<Role>>("/v1/roles");
  const { identity } = useLink();
  const client = useQueryClient();
  const again = () => void client.invalidateQueries();
  const [isNew, setNew] = useState(false);
  const [made, setMade] = useState<{ name: string; scope: string; secret: string }>();
  const [token, setToken] = useState("");
  const asked = requests?.items ?? [];
  const browsers = (keys.data?.items ?? []).filter((key) => browserSince(key.name));
  const list = (keys.data?.items ?? []).filter((key) => !browserSince(key.name));
  const ending = list.filter((key) => key.expires_ms && key.expires_ms < Date.now() + 7 * 86_400_000).length;
  const isAdmin = may(identity?.scope, "admin");
  return (
    <Page title="Access" isNow>
      <div className="columns access">
        <div>
          <div className="row">
            <h1 className="say grow">{keys.data ? some(list.length, "API key") : "API keys"}</h1>
            {isAdmin && (
              <button type="button" className="btn" aria-haspopup="dialog" onClick={() => setNew(true)}>
                Create key
              </button>
            )}
          </div>
          <p className="s2 small" style={{ marginBottom: 8 }}>
            {ending > 0 && <span className="warn">{some(ending, "key expires", "keys expire")} within a week.</span>} Keys are valid on every node. Each scope includes those to its left.
          </p>
          {keys.error && !keys.data ? <Failed error={keys.error} retry={() => void keys.refetch()} /> : !keys.data ? <Waiting rows={6} /> : <Keys keys={list} made={made?.name} again={again} />}
          <Roles roles={roles?.items ?? []} again={again} />
        </div>
        <div className="stack">
          {made && <Secret {...made} close={() => setMade(undefined)} />}
          {asked.length > 0 && <Head title={some(asked.length, "pending join request")} />}
          {asked.map((one) => (
            <Joining key={one.request} asked={one} again={again} />
          ))}
          <section className={made || asked.length ? "sec" : ""}>
            <Head title="Join tokens" beside="anyone with a token can join a node" />
            {token && <Command text={`acpctl node join ADDRESS --token ${token}`} />}
            <ul className="lines">
              {(tokens?.items ?? []).map((one) => (
                <li key={one.uid} className="row" style={{ minHeight: 44 }}>
                  <span className="grow">
                    <b>…{one.uid.slice(-4)}</b> for {some(one.uses_left, "node")}
                    <small className="s3 small">expires in {span(one.expires_ms - Date.now())}</small>
                  </span>
                  <Do action={revokeToken(one.uid)} look="s" done={again} />
                </li>
              ))}
            </ul>
            {isAdmin && <Do action={createToken()} look="s" done={({ body }) => (setToken(body.secret), again())} />}
          </section>
          {browsers.length > 0 && (
            <section className="sec">
              <Head title="Sessions" beside="browsers that signed in with a link" />
              <ul className="lines">
                {browsers.slice(-BROWSERS_MAX).reverse().map((key) => (
                  <li key={key.uid} className="row" style={{ minHeight: 36 }}>
                    <span className="grow">
                      Signed in <Time ms={key.created_ms} /> {key.name === identity?.name && <b>· this browser</b>}
                    </span>
                    <Do action={revokeKey(key.name)} look="s" done={again} />
                  </li>
                ))}
              </ul>
            </section>
          )}
        </div>
      </div>
      {isNew && <NewKey close={() => setNew(false)} made={(key) => (setMade(key), setNew(false), again())} />}
    </Page>
  );
}

function Did({ line, made }: { line: Line | undefined; made: number }) {
  if (!line) return <span className="s3">no changes since <Time ms={made} /></span>;
  return (
    <>
      <span className="s3">{line.entry.time_ms && <Time ms={line.entry.time_ms} />}</span> <b>{line.told.subject}</b> {line.told.what}
    </>
  );
}

function Keys({ keys, made, again }: { keys: Key[]; made: string | undefined; again: () => void }) {
  const did = new Map<string, Line>();
  for (const line of useStory()) {
    const by = (line.entry.actor ?? "").replace(/^key /, "");
    if (!did.has(by)) did.set(by, line);
  }
  return (
    <div className="scroll" tabIndex={0}>
      <table className="keys">
        <thead>
          <tr>
            <th>Key</th>
            {SCOPES.map((scope) => (
              <th key={scope}>{scope}</th>
            ))}
            <th>Expires</th>
            <th className="optional">Last change</th>
            <td />
          </tr>
        </thead>
        <tbody>
          {keys.map((key) => {
            const rank = SCOPES.indexOf(key.scope);
            return (
              <tr key={key.uid} data-shown={key.name === made || undefined}>
                <td>
                  <b>{key.name}</b>
                </td>
                {SCOPES.map((scope, at) => (
                  <td key={scope} className="right">
                    <i data-has={at <= rank || undefined} aria-label={at <= rank ? "yes" : "no"} role="img" />
                  </td>
                ))}
                <td className={key.expires_ms ? "" : "s3"}>{key.expires_ms ? <Time ms={key.expires_ms} /> : "never"}</td>
                <td className="optional ell did">
                  <Did line={did.get(key.name)} made={key.created_ms} />
                </td>
                <td className="r">{!key.name.startsWith("root@") && <Do action={revokeKey(key.name)} look="s" done={again} />}</td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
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
    make: ({ name, units, on }) => (!role && !name ? "Enter a name." : !units ? "Enter a service." : setRole(role?.name ?? name, listOf(units), listOf(on))),
  });

const voterQuestion = (wanted: number): Question =>
  ask({
    title: "Voters",
    about: "Voters keep the log of the cluster. With three voters, one may fail; with five, two. The cluster selects the nodes.",
    fields: { count: { label: "Voters", choices: ["1", "3", "5"], value: String(wanted) } },
    make: ({ count }) => (Number(count) === wanted ? "Select another number." : setVoters(Number(count))),
  });

function Roles({ roles, again }: { roles: Role[]; again: () => void }) {
  const members = useMembers();
  const quorum = useQuorum();
  const isAdmin = may(useLink().identity?.scope, "admin");
  if (!roles.length) return null;
  return (
    <section className="sec">
      <Head title="Node roles" beside="services that run on some nodes only" more={isAdmin && <AskButton question={roleQuestion(members.map((one) => one.name))} look="s" done={again} />} />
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
                  <td key={member.uid}>{role.nodes.includes(member.name) ? <i className="has" role="img" aria-label="yes" /> : <span className="s3">–</span>}</td>
                ))}
                <td>{isAdmin && <AskButton question={role.name === "controller" ? voterQuestion(quorum?.wanted ?? 1) : roleQuestion(members.map((one) => one.name), role)} look="s quiet" done={again} />}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}

function Secret({ name, scope, secret, close }: { name: string; scope: string; secret: string; close: () => void }) {
  const can = ["Read everything", "Start and stop systems, use consoles", "Create, change and delete objects", "Manage nodes and keys"];
  const rank = SCOPES.indexOf(scope);
  return (
    <section className="card stack" role="status">
      <div className="row">
        <IconKey size={20} stroke={1.75} />
        <h2 className="box-title">Key {name} created</h2>
      </div>
      <p className="s2">Copy the key now. It is shown only once.</p>
      <Command text={secret} />
      <ul>
        {can.map((line, at) => (
          <li key={line} className={at <= rank ? "" : "s3"}>
            {at <= rank ? "✓" : "×"} {line}
          </li>
        ))}
      </ul>
      <button type="button" className="btn s" onClick={close}>
        Done
      </button>
    </section>
  );
}

function NewKey({ close, made }: { close: () => void; made: (key: { name: string; scope: string; secret: string }) => void }) {
  const [name, setName] = useState("");
  const [scope, setScope] = useState("read");
  const [days, setDays] = useState("");
  const action = createKey(name, scope, Number(days) || undefined);
  return (
    <Modal opened onClose={close} title={<b>Create key</b>} size={460}>
      <div className="stack">
        <TextInput data-autofocus label="Name" value={name} onChange={(event) => setName(event.target.value)} autoComplete="off" />
        <NativeSelect label="Scope" value={scope} onChange={(event) => setScope(event.target.value)} data={SCOPES} />
        <NativeSelect label="Expires" value={days} onChange={(event) => setDays(event.target.value)} data={[{ value: "", label: "never" }, { value: "1", label: "in a day" }, { value: "30", label: "in 30 days" }, { value: "365", label: "in a year" }]} />
        <Cmd text={action.command} />
        <Do action={action} look="pri" not={name ? undefined : "Enter a name."} done={({ body }) => made({ name, scope, secret: body.secret })} />
      </div>
    </Modal>
  );
}
