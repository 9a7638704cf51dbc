//! The panel of a system's backups: choose one, see what a restore would do, and do it. Nothing happens before the button is pressed.

import { NativeSelect, SegmentedControl, TextInput } from "@mantine/core";
import { IconChevronLeft, IconChevronRight, IconCloudDownload, IconCopy, IconPlayerPlay, IconRestore, IconWorld } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useEffect, useState } from "react";
import * as actions from "../actions";
import { useLink, useThings } from "../api/live";
import type { Thing } from "../api/shapes";
import { DAYS, newest, timeOf, type Copies, type Protected } from "../backups";
import { word } from "../spec";
import { isOff } from "../states";
import { moment, size, span } from "../words";
import { More } from "./ask";
import { Failed, SystemLink, Tick, Waiting } from "./bits";
import { BackUpNow, Days, useBackups, type Backup } from "./backups";
import { Cmd } from "./cmd";
import { Command, Do, isInDialog, isTyping } from "./do";
import { Effect, RollbackEffects } from "./effects";
import { BrowseFiles } from "./files";
import { Panel } from "./page";

interface Props {
  row: Protected;
  /** The repository that was chosen; absent: the one with the newest backup. */
  repository?: string;
  /** The id of the backup that was chosen; absent: the newest one. */
  id?: string;
  choose: (repository: string, id?: string) => void;
  repositories: Thing[];
  close: () => void;
}

export function RestorePanel({ row, repository, id, choose, repositories, close }: Props) {
  const { name, system, copies } = row;
  const stored = copies.filter((one) => one.count);
  const from = stored.find((one) => one.repository === repository) ?? newest(stored);
  const title = system ? <Link to="/systems/$name" params={{ name }}>{name}</Link> : name;
  return (
    <Panel title={<><IconRestore size={18} stroke={1.75} className="icon" /> Restore {title}</>} close={close} plan>
      {from ? (
        <>
          <p className="s2">This is the plan; nothing has changed yet.</p>
          {stored.length > 1 && <NativeSelect label="Repository" value={from.repository} onChange={(event) => choose(event.target.value)} data={stored.map((one) => one.repository)} />}
          <Choice key={from.repository} system={system} from={from} id={id} setId={(id) => choose(from.repository, id)} />
        </>
      ) : (
        <>
          <p className="s2">{repositories.length ? "No backups yet." : "No backups yet. Create a repository first."}</p>
          {system && <div><BackUpNow name={name} repositories={repositories} look="pri" /></div>}
        </>
      )}
    </Panel>
  );
}

const DAY_MS = 86_400_000;

function Choice({ system, from, id, setId }: { system?: Thing; from: Copies; id?: string; setId: (id?: string) => void }) {
  const { system: name, repository, days } = from;
  const { all, isPending, error, retry } = useBackups([from]);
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
  }, [earlier, later, setId]);
  if (error) return <Failed error={error} retry={retry} />;
  if (isPending) return <Waiting rows={5} />;
  if (!backup) return <p className="s2">No backups in {repository}.</p>;
  const taken = backup.state.taken_ms;
  const day = DAYS - 1 - (Math.floor(Date.now() / DAY_MS) - Math.floor(taken / DAY_MS));
  return (
    <>
      <h3 className="label restore-label">Restore point</h3>
      <div className="row picker">
        <button type="button" className="btn quiet s" aria-label="Earlier backup" disabled={!earlier} onClick={() => setId(earlier)}>
          <IconChevronLeft size={15} stroke={1.75} />
        </button>
        <span className="grow picked">
          <b>{moment(taken)}</b>
          <small className="s2 small">
            {span(Date.now() - taken)} ago, {size(backup.effort.stored_bytes)} stored
          </small>
        </span>
        <button type="button" className="btn quiet s" aria-label="Later backup" disabled={!later} onClick={() => setId(later)}>
          <IconChevronRight size={15} stroke={1.75} />
        </button>
      </div>
      <Days days={days} chosen={day} />
      {system && <div><BrowseFiles source={{ system: name, repository, at: timeOf(taken) }} title={`backup of ${moment(taken)}`} look="s" /></div>}
      {system ? <Plan system={system} repository={repository} backup={backup} /> : <Recreate name={name} repository={repository} taken={taken} />}
    </>
  );
}

/** The new system needs a node, which the command line asks for. */
const Recreate = ({ name, repository, taken }: { name: string; repository: string; taken: number }) => (
  <section className="sec stack">
    <h3 className="box-title">Restore {name}</h3>
    <p className="s2">{name} was deleted. This command creates it again, with its former addresses, on the node where you run it.</p>
    <Command text={`acpctl backup restore ${word(`${repository}/${name}`)} --at ${timeOf(taken)}`} />
    <Deletion name={name} repository={repository} taken={taken} />
  </section>
);

function Plan({ system, repository, backup }: { system: Thing; repository: string; backup: Backup }) {
  const { name } = system;
  const [only, setDisk] = useState("");
  const [target, setTarget] = useState("itself");
  const [copy, setCopy] = useState(`${name}-restored`);
  const [isStarted, setStarted] = useState(false);
  const isNew = target === "new";
  const taken = backup.state.taken_ms;
  const disks = Object.keys(backup.disks).filter((disk) => system.spec.disks?.[disk]);
  const disk = !isNew && disks.includes(only) ? only : undefined;
  const isRunning = !isNew && !isOff(system);
  const start = isStarted && !isRunning;
  // Other systems are restored first, and then started.
  const isInstant = isNew && system.spec.type !== "container" && !system.spec.floating;
  const isCreated = useThings("system").things.some((one) => one.name === copy);
  const action = actions.restore(repository, name, { at: timeOf(taken), disk, as: isNew ? copy : undefined, isRunning, start });
  return (
    <>
      <h3 className="label restore-label">Restore to</h3>
      <SegmentedControl aria-label="Restore to" value={target} onChange={setTarget} data={[{ value: "itself", label: "The system itself" }, { value: "new", label: "A new system" }]} />
      {isNew && <TextInput label="Name of the new system" value={copy} onChange={(event) => setCopy(event.target.value.trim())} autoComplete="off" spellCheck={false} />}
      {!isNew && disks.length > 1 && (
        <NativeSelect label="Disks" value={disk ?? ""} onChange={(event) => setDisk(event.target.value)} data={[{ value: "", label: `All: ${disks.join(", ")}` }, ...disks.map((one) => ({ value: one, label: `Only ${one}, ${size(backup.disks[one])}` }))]} />
      )}
      {!isRunning && (
        <label className="row restore-start">
          <Tick checked={isStarted} change={() => setStarted(!isStarted)} /> {isInstant ? "Start at once" : "Start afterwards"}
        </label>
      )}
      <section className="sec">
        {isNew ? (
          <ul className="effects">
            <Effect icon={IconCopy} title={`${name} is not affected`}>the new system gets all disks of the backup</Effect>
            <Effect icon={IconWorld} title="It gets its own addresses" />
            {start && isInstant && <Effect icon={IconPlayerPlay} title="It runs within seconds">it reads from {repository} until its disks are fetched, and cannot be migrated, backed up or snapshotted meanwhile</Effect>}
          </ul>
        ) : (
          <RollbackEffects system={system} taken={taken}>
            <Effect icon={IconCloudDownload} title={`Only differences are read from ${repository}`} />
          </RollbackEffects>
        )}
      </section>
      <div className="panel-foot stack">
        {isNew && isCreated && copy !== name && <p className="s2">System <SystemLink name={copy} /> exists. Select its name to open it.</p>}
        <Cmd text={action.command} />
        <div className="row top-aligned wrap">
          <Do key={target} action={action} look="pri" not={isNew && (!copy || isCreated) ? "Enter another name." : undefined} />
          <span className="grow" />
          <Deletion name={name} repository={repository} taken={taken} />
        </div>
      </div>
    </>
  );
}

function Deletion({ name, repository, taken }: { name: string; repository: string; taken: number }) {
  if (!actions.may(useLink().identity?.scope, "write")) return null;
  const question = { title: "Delete this backup", about: `${name} cannot be restored to ${moment(taken)} any more. Other backups are not affected.`, make: () => actions.deleteBackup(repository, name, timeOf(taken)), danger: true };
  return <More look="quiet" opensUp questions={[question]} />;
}
