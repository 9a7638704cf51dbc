//! Repositories: storage for backups.

import { IconArchive } from "@tabler/icons-react";
import type { Action } from "../../api/action";
import { change, create, remove } from "../../api/actions";
import type { Resource } from "../../api/resource";
import { Head, Said } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { ask, FormButton, More, type Question, YES_NO } from "../../forms/FormDialog";
import { size, some } from "../../lib/format";
import { notesOf, tagPatch } from "../../lib/tags";

/** What everybody sees of a key who may not read it. */
const CONCEALED = "***";
/** Tag of a repository whose key somebody has stored. The health report reminds people until it has this tag. */
const EXPORTED = "key-exported";

const LOCATIONS = [
  { value: "/", label: "Directory on each node", hint: "/srv/backup" },
  { value: "nfs:", label: "NFS server", hint: "10.0.0.5:/backup" },
  { value: "sftp:", label: "SFTP server", hint: "backup@nas/srv/acp", login: "Password or private key" },
  { value: "s3:", label: "S3 bucket", hint: "https://s3.example.com/bucket/acp", login: "ACCESS_KEY:SECRET_KEY" },
  { value: "rest:", label: "REST server of restic", hint: "https://nas:8000/acp", login: "USER:PASSWORD" },
];
const typeOf = (location: string) => LOCATIONS.find(({ value }) => location.startsWith(value));
/** The command reads the login from a file, so that it can be copied without the secret. */
const withLoginFile = (sent: Action, { command }: Action): Action => ({ ...sent, command: `${command} --login @FILE` });

export const newRepository: Question = ask<string>({
  title: "New repository",
  about: "A repository stores backups, encrypted and compressed. All nodes use the same location.",
  fields: {
    name: { label: "Name", value: "nas" },
    type: { label: "Type", choices: LOCATIONS.map(({ value, label }) => ({ value, label })), value: "/" },
    ...Object.fromEntries(
      LOCATIONS.map(({ value, hint }) => [
        `at${value}`,
        { label: "Location", hint, only: ({ type }: Record<string, string>) => type === value },
      ]),
    ),
    ...Object.fromEntries(
      LOCATIONS.filter(({ login }) => login).map(({ value, login }) => [
        `as${value}`,
        { label: "Login", hint: login, lines: true, only: ({ type }: Record<string, string>) => type === value },
      ]),
    ),
    only: { label: "Append-only: ACP never deletes backups", choices: YES_NO, value: "no" },
  },
  make: ({ name, type = "/", only, ...typed }) => {
    const [text, login] = [typed[`at${type}`]?.trim() ?? "", typed[`as${type}`] ?? ""];
    if (!text || (type === "/" && !/^\/./.test(text))) return `Enter a location like ${typeOf(type)?.hint}.`;
    if (!login && (type === "sftp:" || type === "s3:")) return "Enter the login.";
    if (!name) return "Enter a name.";
    const spec = { location: text.startsWith(type) ? text : type + text, append_only: only === "yes" || undefined };
    const made = create("repository", name, spec);
    return login ? withLoginFile(create("repository", name, { ...spec, login }), made) : made;
  },
});

const newLogin = (repository: Resource<"repository">): Question =>
  ask({
    title: "Change login",
    fields: { login: { label: "Login", hint: typeOf(repository.spec.location)?.login, lines: true } },
    make: ({ login }) =>
      login ? withLoginFile(change(repository, { login }), change(repository, {})) : "Enter the login.",
  });

const key = (repository: Resource<"repository">): Question => ({
  title: "Show key",
  about:
    !repository.spec.key || repository.spec.key === CONCEALED ? (
      "Only administrators can read the key."
    ) : (
      <>
        Without this key, no backup can be read. Store it outside the cluster, for example in a password manager.
        <code className="cmd">{repository.spec.key}</code>
      </>
    ),
  make: () =>
    EXPORTED in notesOf(repository).tags
      ? "Somebody has stored it already."
      : { ...change(repository, tagPatch(EXPORTED)), label: "I have stored it" },
});

export function Repositories({ repositories }: { repositories: Resource<"repository">[] }) {
  return (
    <section className="sec">
      <Head title="Repositories" more={<FormButton question={newRepository} look="s" />} />
      <ul className="lines">
        {repositories.map((repository) => {
          const stats = repository.places.map((place) => place.stats);
          const backups = Math.max(0, ...stats.map((one) => one.backups ?? 0));
          const frees = stats.flatMap((one) => one.free_bytes ?? []);
          const free = frees.length ? Math.min(...frees) : undefined;
          return (
            <li key={repository.uid} className="row roomy">
              {repository.reason ? (
                <Glyph shape="warn" size={16} title="not usable" />
              ) : (
                <IconArchive size={16} stroke={1.75} className="icon s3" />
              )}
              <span className="grow">
                <b>{repository.name}</b>{" "}
                <span className="s2">
                  {some(backups, "backup")}
                  {repository.spec.append_only ? ", append-only" : ""}
                </span>
                <small className={repository.reason ? "small warn wrapped" : "small s3 wrapped"}>
                  {repository.reason ? <Said text={repository.reason} /> : repository.spec.location}
                </small>
              </span>
              {free !== undefined && !repository.reason && <span className="s3 small optional">{size(free)} free</span>}
              <More
                look="quiet s"
                questions={[
                  key(repository),
                  ...(typeOf(repository.spec.location)?.login ? [newLogin(repository)] : []),
                  {
                    title: "Delete",
                    about: "Its backups stay, and can be read with its key.",
                    make: () => remove("repository", repository.name),
                    danger: true,
                  },
                ]}
              />
            </li>
          );
        })}
      </ul>
      {!repositories.length && <p className="s2">No repositories yet.</p>}
    </section>
  );
}
