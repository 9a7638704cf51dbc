//! The panel of a system's backups: choose one, see what a restore would do, and do it. Nothing happens before the button is pressed.

import { NativeSelect } from "@mantine/core";
import { IconChevronLeft, IconChevronRight } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useEffect, useState } from "react";
import * as actions from "../actions";
import { useAsked, useLink } from "../api/live";
import type { List, Thing } from "../api/shapes";
import { DAYS, newest, timeOf, type Protected } from "../backups";
import { word } from "../spec";
import { isOff } from "../states";
import { moment, size, span } from "../words";
import { AskButton } from "./ask";
import { Failed, Waiting } from "./bits";
import { BackUpNow, Days } from "./backups";
import { Command, Do, isInDialog, isTyping } from "./do";
import { Panel } from "./page";

/** A complete backup, as the repository lists it. */
interface Backup {
  id: string;
  state: { taken_ms: number; until_ms?: number };
  disks: Record<string, number>;
  effort: { read_bytes: number; stored_bytes: number };
}

interface Props {
  row: Protected;
  /** The repository that was chosen; absent: the one with the newest backup. */
  repository?: string;
  choose: (repository: string) => void;
  repositories: Thing[];
  close: () => void;
}

export function RestorePanel({ row, repository, choose, repositories, close }: Props) {
  const { name, system, copies } = row;
  const stored = copies.filter((one) => one.count);
  const from = stored.find((one) => one.repository === repository) ?? newest(stored);
  return (
    <Panel title={`Backups of ${name}`} close={close} plan>
      {from ? (
        <>
          {stored.length > 1 && <NativeSelect label="Repository" value={from.repository} onChange={(event) => choose(event.target.value)} data={stored.map((one) => one.repository)} />}
          <Choice key={from.repository} name={name} system={system} repository={from.repository} days={from.days} />
        </>
      ) : (
        <p className="s2">{repositories.length ? "No backups yet." : "No backups yet. Create a repository first."}</p>
      )}
      {system && (
        <section className="sec row">
          <BackUpNow name={name} repositories={repositories} />
          <Link to="/systems/$name" params={{ name }} className="btn quiet s">
            Open {name}
          </Link>
        </section>
      )}
    </Panel>
  );
}

const DAY_MS = 86_400_000;

function Choice({ name, system, repository, days }: { name: string; system?: Thing; repository: string; days: boolean[] }) {
  const at = encodeURIComponent;
  const { data, error, refetch } = useAsked<List<Backup>>(`/v1/backups/${at(repository)}/${at(name)}?limit=1000`, 30_000);
  const all = [...(data?.items ?? [])].sort((a, b) => b.state.taken_ms - a.state.taken_ms);
  const [id, setId] = useState<string>();
  const place = Math.max(0, all.findIndex((one) => one.id === id));
  const backup = all[place];
  const [earlier, later] = [all[place + 1]?.id, all[place - 1]?.id];
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const next = { ArrowLeft: earlier, ArrowRight: later }[event.key];
      if (!next || event.ctrlKey || event.metaKey || event.altKey || isTyping(event) || isInDialog(event)) return;
      event.preventDefault();
      setId(next);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [earlier, later]);
  if (!data && error) return <Failed error={error} retry={() => void refetch()} />;
  if (!data) return <Waiting rows={5} />;
  if (!backup) return <p className="s2">No backups in {repository}.</p>;
  const taken = backup.state.taken_ms;
  const day = DAYS - 1 - (Math.floor(Date.now() / DAY_MS) - Math.floor(taken / DAY_MS));
  return (
    <>
      <Days days={days} chosen={day} />
      <div className="row">
        <button type="button" className="btn s" aria-label="Earlier backup" disabled={!earlier} onClick={() => setId(earlier)}>
          <IconChevronLeft size={15} stroke={1.75} />
        </button>
        <span className="grow picked">
          <b>{moment(taken)}</b>
          <small className="s2 small">
            {span(Date.now() - taken)} ago, {size(backup.effort.stored_bytes)} stored
          </small>
        </span>
        <button type="button" className="btn s" aria-label="Later backup" disabled={!later} onClick={() => setId(later)}>
          <IconChevronRight size={15} stroke={1.75} />
        </button>
      </div>
      {system ? <Plan system={system} repository={repository} backup={backup} isNewest={!place} /> : <Recreate name={name} repository={repository} taken={taken} />}
      <Deletion name={name} repository={repository} taken={taken} />
    </>
  );
}

/** The new system needs a node, which the command line asks for. */
const Recreate = ({ name, repository, taken }: { name: string; repository: string; taken: number }) => (
  <section className="sec stack">
    <h3 className="box-title">Restore {name}</h3>
    <p className="s2">{name} was deleted. This command creates it again, with its former addresses, on the node where you run it.</p>
    <Command text={`acpctl backup restore ${word(`${repository}/${name}`)} --at ${timeOf(taken)}`} />
  </section>
);

function Plan({ system, repository, backup, isNewest }: { system: Thing; repository: string; backup: Backup; isNewest: boolean }) {
  const [only, setDisk] = useState("");
  const taken = backup.state.taken_ms;
  const isRunning = !isOff(system);
  const disks = Object.keys(backup.disks).filter((disk) => system.spec.disks?.[disk]);
  const disk = disks.includes(only) ? only : undefined;
  const action = actions.restore(repository, system.name, { at: isNewest ? undefined : timeOf(taken), disk, isRunning });
  return (
    <section className="sec stack">
      <h3 className="box-title">Restore {system.name}</h3>
      {disks.length > 1 && <NativeSelect label="Disks" value={disk ?? ""} onChange={(event) => setDisk(event.target.value)} data={[{ value: "", label: `All: ${disks.join(", ")}` }, ...disks]} />}
      <ul className="s2 plan-list">
        {isRunning && <li>{system.name} is stopped first, and started again afterwards.</li>}
        <li className="warn">Data written in the last {span(Date.now() - taken)} is not in the backup.</li>
        <li>The current state is kept for a week, as the snapshot before-revert.</li>
        <li>Only data that differs is read from {repository}.</li>
      </ul>
      <code className="cmd">{action.command}</code>
      <Do action={action} look="pri" />
    </section>
  );
}

function Deletion({ name, repository, taken }: { name: string; repository: string; taken: number }) {
  if (!actions.may(useLink().identity?.scope, "write")) return null;
  const question = { title: "Delete this backup", about: `${name} cannot be restored to ${moment(taken)} any more. Other backups are not affected.`, make: () => actions.deleteBackup(repository, name, timeOf(taken)), danger: true };
  return (
    <section className="sec">
      <AskButton question={question} look="s danger" />
    </section>
  );
}
