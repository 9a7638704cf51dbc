//! API keys, and the bars that show a scope.

import { MultiSelect, NativeSelect, TextInput } from "@mantine/core";
import { IconKey } from "@tabler/icons-react";
import { useState } from "react";
import { type Action, may, rankOf, SCOPES } from "../../api/action";
import { createKey, revokeKey } from "../../api/actions";
import { useApi } from "../../api/client";
import { useConnection, useLog } from "../../api/live";
import { hasField } from "../../api/request";
import { useResources } from "../../api/resources";
import { isTenant } from "../../api/rights";
import type { CreateKeyReply, Event, Key, KeyMode, Scope, UserScope } from "../../api/schema";
import { ActionButton, Command } from "../../components/ActionButton";
import { Failed, Head, Time, Waiting } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Dialog } from "../../components/Dialog";
import { chosenIn, oneOf } from "../../forms/choices";
import { browserSince, some } from "../../lib/format";
import { UndoChanges } from "../events";

export const ScopeHeads = () => SCOPES.map((scope) => <th key={scope}>{scope}</th>);
export const ScopeBars = ({ scope }: { scope: Scope | null | undefined }) =>
  SCOPES.map((one) => (
    <td key={one} className="right">
      <i data-has={may(scope, one) || undefined} aria-label={may(scope, one) ? "yes" : "no"} role="img" />
    </td>
  ));

/** Admins manage all keys. Users manage their own, whatever their scope, and are not sent the others. */
function useMayManage(): boolean {
  const { identity } = useConnection();
  return identity?.kind === "user" || may(identity?.scope, "admin");
}
const forAnyScope = (action: Action): Action => ({ ...action, scope: "read" });

/** `owner`: lists only the keys of the user with this uid. */
export function Keys({ owner }: { owner?: string }) {
  const { data, error, refetch } = useApi("/v1/keys", { limit: 1000 });
  const [isNew, setNew] = useState(false);
  const [made, setMade] = useState<{ name: string; scope: Scope; secret: string }>();
  const list = (data?.items ?? []).filter((key) => !browserSince(key.name) && (!owner || key.owner === owner));
  const ending = list.filter((key) => key.expires_ms && key.expires_ms < Date.now() + 7 * 86_400_000).length;
  const create = useMayManage() && (
    <button type="button" className="btn s" aria-haspopup="dialog" onClick={() => setNew(true)}>
      Create key
    </button>
  );
  return (
    <section className="sec stack">
      <Head
        title="API keys"
        beside={
          ending > 0 ? (
            <span className="warn">{some(ending, "key expires", "keys expire")} within a week</span>
          ) : (
            "for programs, valid on every node"
          )
        }
        more={create}
      />
      {made && <Secret {...made} close={() => setMade(undefined)} />}
      {!data ? (
        error ? (
          <Failed error={error} retry={() => void refetch()} />
        ) : (
          <Waiting rows={3} />
        )
      ) : list.length ? (
        <KeyTable keys={list} made={made?.name} />
      ) : (
        <p className="s3">No API keys</p>
      )}
      {isNew && (
        <NewKey
          close={() => setNew(false)}
          made={(key) => {
            setMade(key);
            setNew(false);
          }}
        />
      )}
    </section>
  );
}

function Did({ line, made }: { line: Event | undefined; made: number }) {
  if (!line)
    return (
      <span className="s3">
        no changes since <Time ms={made} />
      </span>
    );
  return (
    <>
      <span className="s3">{line.time_ms && <Time ms={line.time_ms} />}</span> {line.text}
    </>
  );
}

function KeyTable({ keys, made }: { keys: Key[]; made: string | undefined }) {
  const users = useResources("user").resources;
  const mayManage = useMayManage();
  const did = new Map<string, Event>();
  const lines = useLog().entries;
  for (const line of lines) {
    const by = (line.actor ?? "").replace(/^key (\S+).*/, "$1");
    if (!did.has(by)) did.set(by, line);
  }
  return (
    <div className="scroll" tabIndex={0}>
      <table className="keys">
        <thead>
          <tr>
            <th>Key</th>
            <ScopeHeads />
            <th>Expires</th>
            <th className="optional">Last use</th>
            <th className="optional">Last change</th>
            <td />
          </tr>
        </thead>
        <tbody>
          {keys.map((key) => {
            const owner = users.find((one) => one.uid === key.owner)?.name;
            const limits = [key.projects?.join(", "), key.mode].filter(Boolean).join(" · ");
            return (
              <tr key={key.uid} data-shown={key.name === made || undefined}>
                <td className="ell name" title={key.name}>
                  <b>{key.name}</b> {owner && <span className="s3 optional">of {owner}</span>}
                  {limits && (
                    <div className="s3 small ell" title={limits}>
                      {limits}
                    </div>
                  )}
                </td>
                <ScopeBars scope={key.scope} />
                <td className={key.expires_ms ? "" : "s3"}>
                  {key.expires_ms ? <Time ms={key.expires_ms} /> : "never"}
                </td>
                <td className="optional" title={key.details?.used_from ?? undefined}>
                  {key.details?.used_ms ? <Time ms={key.details.used_ms} /> : ""}
                </td>
                <td className="optional ell did">
                  <Did line={did.get(key.name)} made={key.created_ms} />
                </td>
                <td className="r">
                  {mayManage && !key.name.startsWith("root@") && (
                    <span className="row">
                      {may(key.scope, "operate") && <UndoChanges by={`key/${key.name}`} label="Undo…" />}
                      <ActionButton action={forAnyScope(revokeKey(key.name))} look="s" />
                    </span>
                  )}
                </td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

const reveal = (card: HTMLElement | null): void => void card?.scrollIntoView({ block: "nearest" });

function Secret({ name, scope, secret, close }: { name: string; scope: Scope; secret: string; close: () => void }) {
  const can = [
    "Read settings, status and events",
    "Start and stop systems, read their logs",
    "Use consoles, run commands in guests",
    "Create, change and delete objects",
    "Manage nodes, users and keys",
  ];
  const rank = rankOf(scope);
  return (
    <section className="card stack" role="status" ref={reveal}>
      <div className="row">
        <IconKey size={20} stroke={1.75} />
        <h3 className="box-title">Key {name} created</h3>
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

const MODES: { value: KeyMode; label: string }[] = [
  { value: "undoable", label: "undoable: only changes that can be undone" },
  { value: "propose", label: "propose: a person approves each change" },
];

function NewKey({
  close,
  made,
}: {
  close: () => void;
  made: (key: { name: string; scope: Scope; secret: string }) => void;
}) {
  const [name, setName] = useState("");
  const [scope, setScope] = useState<UserScope>("read");
  const [days, setDays] = useState("");
  const { identity } = useConnection();
  const [projects, setProjects] = useState<string[]>([]);
  const [mode, setMode] = useState("");
  const known = useResources("project").resources.map((one) => one.name);
  const limits = { projects: projects.length ? projects : undefined, mode: chosenIn(MODES, mode) };
  const action = forAnyScope(createKey(name, scope, Number(days) || undefined, limits));
  return (
    <Dialog onClose={close} title={<b>Create key</b>} size={460}>
      <div className="stack">
        <TextInput
          data-autofocus
          label="Name"
          value={name}
          onChange={(event) => setName(event.target.value)}
          autoComplete="off"
        />
        <NativeSelect
          label="Scope"
          value={scope}
          onChange={(event) => setScope(oneOf(SCOPES, event.target.value) ?? "read")}
          data={SCOPES.filter((one) => may(identity?.scope, one))}
        />
        {known.length > 0 && (
          <MultiSelect
            label="Projects"
            placeholder={projects.length ? undefined : identity?.rights ? "all of yours" : "optional"}
            value={projects}
            onChange={setProjects}
            data={[...new Set([...(isTenant(identity) ? [] : ["default"]), ...known])]}
          />
        )}
        <NativeSelect
          label="Mode"
          value={mode}
          onChange={(event) => setMode(event.target.value)}
          data={[{ value: "", label: "all changes of its scope" }, ...MODES]}
        />
        <NativeSelect
          label="Expires"
          value={days}
          onChange={(event) => setDays(event.target.value)}
          data={[
            { value: "", label: identity?.kind === "user" ? "in 90 days" : "never" },
            { value: "1", label: "in a day" },
            { value: "30", label: "in 30 days" },
            { value: "365", label: "in a year" },
          ]}
        />
        {identity?.kind === "user" && (
          <p className="s2 small">
            The key belongs to you. It never has a higher scope than you, and stops working if your account is disabled.
          </p>
        )}
        <Cmd text={action.command} />
        <ActionButton
          action={action}
          look="pri"
          not={name ? undefined : "Enter a name."}
          done={({ body }) => hasField<CreateKeyReply>(body, "secret") && made({ name, scope, secret: body.secret })}
        />
      </div>
    </Dialog>
  );
}
