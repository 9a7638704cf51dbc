//! The panel of a system's backups: choose one, see what a restore would do, and do it. Nothing happens before the button is pressed.

import { NativeSelect, SegmentedControl, TextInput } from "@mantine/core";
import {
  IconChevronLeft,
  IconChevronRight,
  IconCloudDownload,
  IconCopy,
  IconPlayerPlay,
  IconRestore,
  IconWorld,
} from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useEffect, useState } from "react";
import { may } from "../../api/action";
import * as actions from "../../api/actions";
import { useConnection, useServers } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import { useResource, useResourcesAt } from "../../api/resources";
import { copyName } from "../../api/rights";
import { Panel } from "../../app/Page";
import { ActionButton, isInDialog, isTyping } from "../../components/ActionButton";
import { Checkbox, Failed, SystemLink, Waiting } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Effect, RollbackEffects } from "../../components/Effect";
import { More } from "../../forms/FormDialog";
import { moment, size, span, upper } from "../../lib/format";
import { isOff, silentNodes } from "../../lib/states";
import { BrowseFiles } from "./BrowseFiles";
import { type Copies, DAYS, newest, type Protected, restoreTargets, shortId } from "./backups";
import { BackUpNow, type Backup, Days, useBackups } from "./SystemBackups";

interface Props {
  row: Protected;
  /** The repository that was chosen; absent: the one with the newest backup. */
  repository?: string;
  /** The id of the backup that was chosen; absent: the newest one. */
  id?: string;
  choose: (repository: string, id?: string) => void;
  repositories: Resource<"repository">[];
  close: () => void;
}

export function RestorePanel({ row, repository, id, choose, repositories, close }: Props) {
  const { name, system, copies } = row;
  const stored = copies.filter((one) => one.count);
  const from = stored.find((one) => one.repository === repository) ?? newest(stored);
  const [restored, setRestored] = useState<Restored>();
  const title = system ? (
    <Link to="/systems/$name" params={{ name }}>
      {name}
    </Link>
  ) : (
    name
  );
  return (
    <Panel
      title={
        <>
          <IconRestore size={18} stroke={1.75} className="icon" /> Restore {title}
        </>
      }
      close={close}
      plan
    >
      {restored?.of === name ? (
        <Result {...restored} again={() => setRestored(undefined)} />
      ) : from ? (
        <>
          <p className="s2">This is the plan; nothing has changed yet.</p>
          {stored.length > 1 && (
            <NativeSelect
              label="Repository"
              value={from.repository}
              onChange={(event) => choose(event.target.value)}
              data={stored.map((one) => one.repository)}
            />
          )}
          <Choice
            key={from.repository}
            system={system}
            from={from}
            id={id}
            setId={(id) => choose(from.repository, id)}
            done={(as, taken) => setRestored({ of: name, as: as || name, taken })}
          />
        </>
      ) : (
        <>
          <p className="s2">{repositories.length ? "No backups yet." : "No backups yet. Create a repository first."}</p>
          {system && (
            <div>
              <BackUpNow name={name} repositories={repositories} look="pri" />
            </div>
          )}
        </>
      )}
    </Panel>
  );
}

/** A restore that has ended. `as`: the system that has the data now. */
interface Restored {
  of: string;
  as: string;
  taken: number;
}

function Result({ as, taken, again }: Restored & { again: () => void }) {
  return (
    <>
      <p role="status">
        <SystemLink name={as} /> was restored from the backup of {moment(taken)}.
      </p>
      <div>
        <button type="button" className="btn" onClick={again}>
          Show backups
        </button>
      </div>
    </>
  );
}

interface PlanProps {
  backup: Backup;
  /** Gets the name of the copy, if one was made. */
  done: (as: string | undefined) => void;
}

const DAY_MS = 86_400_000;

function Choice({
  system,
  from,
  id,
  setId,
  done,
}: {
  system?: Resource<"system">;
  from: Copies;
  id?: string;
  setId: (id?: string) => void;
  done: (as: string | undefined, taken: number) => void;
}) {
  const { system: name, repository, days } = from;
  const { all, isPending, error, retry } = useBackups([from]);
  const silent = silentNodes(useServers());
  const place = Math.max(
    0,
    all.findIndex((one) => one.id === id),
  );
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
        <button
          type="button"
          className="btn quiet s"
          aria-label="Earlier backup"
          disabled={!earlier}
          onClick={() => setId(earlier)}
        >
          <IconChevronLeft size={15} stroke={1.75} />
        </button>
        <span className="grow picked">
          <b>{moment(taken)}</b>
          <small className="s2 small">
            {!backup.warning && `${span(Date.now() - taken)} ago, `}
            {size(backup.statistics.stored_bytes)} stored
          </small>
        </span>
        <button
          type="button"
          className="btn quiet s"
          aria-label="Later backup"
          disabled={!later}
          onClick={() => setId(later)}
        >
          <IconChevronRight size={15} stroke={1.75} />
        </button>
      </div>
      {backup.warning && <p className="warn small">{upper(backup.warning)}.</p>}
      <Days days={days} chosen={day} />
      {system && (
        <div>
          <BrowseFiles
            source={{ system: name, repository, at: shortId(backup.id) }}
            title={`backup of ${moment(taken)}`}
            look="s"
          />
        </div>
      )}
      {system && !silent.has(nodeOf(system)) ? (
        <Plan system={system} repository={repository} backup={backup} done={(as) => done(as, taken)} />
      ) : (
        <OnNode system={system} copies={from} backup={backup} done={(as) => done(as, taken)} />
      )}
    </>
  );
}

/** Names the shares of a system, whose files its restore does not change. */
function Omissions({ system }: { system?: Resource<"system"> }) {
  const shares = Object.keys(system?.spec.shares ?? {});
  return shares.length ? (
    <p className="warn small">Existing shares keep their present files: {shares.join(", ")}.</p>
  ) : null;
}

/** Restores on a node that the user chooses. `system`: its node has failed; absent: it was deleted, or belongs to another cluster. */
function OnNode({ system, copies, backup, done }: PlanProps & { system?: Resource<"system">; copies: Copies }) {
  const { system: name, repository, from, formerName } = copies;
  const members = useServers();
  const targets = restoreTargets(
    members.map((one) => one.name),
    silentNodes(members),
    useResource("repository", repository),
  );
  const [chosen, choose] = useState("");
  const [as, setName] = useState("");
  const [start, setStart] = useState(false);
  const [isConfirmed, setConfirmed] = useState(false);
  const on = targets.includes(chosen) ? chosen : targets[0];
  const [home, at] = [system && nodeOf(system), shortId(backup.id)];
  const isTakeover = !!home && !as;
  const action = isTakeover
    ? actions.takeOver(repository, name, at, on ?? "", start)
    : actions.restore(repository, name, { at, as: as || undefined, isRunning: false, start, on, from });
  const not =
    members.length && !on
      ? `No node with repository ${repository} responds.`
      : isTakeover && !isConfirmed
        ? `Check that ${home} is powered off, and confirm it.`
        : undefined;
  return (
    <>
      <p className="s2">
        {home
          ? `Node ${home} does not respond. Another node can take ${name} over.`
          : from
            ? `Another cluster has made these backups: ${from}.`
            : `${formerName ?? name} was deleted.`}
      </p>
      {targets.length > 1 && (
        <NativeSelect label="Node" value={on} onChange={(event) => choose(event.target.value)} data={targets} />
      )}
      <TextInput
        label="Restore as a copy with this name"
        placeholder="Optional"
        value={as}
        onChange={(event) => setName(event.target.value.trim())}
        autoComplete="off"
        spellCheck={false}
      />
      <label className="row restore-start">
        <Checkbox checked={start} change={() => setStart(!start)} /> Start afterwards
      </label>
      {isTakeover && (
        <label className="row restore-start">
          <Checkbox checked={isConfirmed} change={() => setConfirmed(!isConfirmed)} /> I confirm that {home} is powered
          off
        </label>
      )}
      <Omissions system={system} />
      <section className="sec">
        <ul className="effects">
          <Effect
            icon={IconWorld}
            title={as ? "The copy gets its own addresses" : "It keeps its name and its addresses"}
          />
          {isTakeover && (
            <Effect title="Later changes are lost">
              everything written since {moment(backup.state.taken_ms)}, and its snapshots
            </Effect>
          )}
          {isTakeover && (
            <Effect title={`When ${home} returns, it does not start ${name}`}>
              it keeps the old disks under new names
            </Effect>
          )}
        </ul>
      </section>
      <div className="panel-foot stack">
        <Cmd text={action.command} />
        <div className="row top-aligned wrap">
          <ActionButton action={action} look="pri" not={not} done={() => done(as)} />
          <span className="grow" />
          <Deletion name={name} backup={backup} from={from} />
        </div>
      </div>
    </>
  );
}

function Plan({ system, repository, backup, done }: PlanProps & { system: Resource<"system">; repository: string }) {
  const { name } = system;
  const [only, setDisk] = useState("");
  const [target, setTarget] = useState("itself");
  const [copy, setCopy] = useState(copyName(name, "-restored"));
  const [isStarted, setStarted] = useState(false);
  const isNew = target === "new";
  const taken = backup.state.taken_ms;
  const disks = Object.keys(backup.disks).filter((disk) => system.spec.disks?.[disk]);
  const disk = !isNew && disks.includes(only) ? only : undefined;
  const isRunning = !isNew && !isOff(system);
  const start = isStarted && !isRunning;
  // Other systems are restored first, and then started.
  const isInstant = isNew && system.spec.type !== "container" && !system.spec.floating;
  const isCreated = useResourcesAt("system").resources.some((one) => one.name === copy);
  const action = actions.restore(repository, name, {
    at: shortId(backup.id),
    disk,
    as: isNew ? copy : undefined,
    isRunning,
    start,
  });
  return (
    <>
      <h3 className="label restore-label">Restore to</h3>
      <SegmentedControl
        aria-label="Restore to"
        value={target}
        onChange={setTarget}
        data={[
          { value: "itself", label: "The system itself" },
          { value: "new", label: "A new system" },
        ]}
      />
      {isNew && (
        <TextInput
          label="Name of the new system"
          value={copy}
          onChange={(event) => setCopy(event.target.value.trim())}
          autoComplete="off"
          spellCheck={false}
        />
      )}
      {!isNew && disks.length > 1 && (
        <NativeSelect
          label="Disks"
          value={disk ?? ""}
          onChange={(event) => setDisk(event.target.value)}
          data={[
            { value: "", label: `All: ${disks.join(", ")}` },
            ...disks.map((one) => ({ value: one, label: `Only ${one}, ${size(backup.disks[one])}` })),
          ]}
        />
      )}
      {!isRunning && (
        <label className="row restore-start">
          <Checkbox checked={isStarted} change={() => setStarted(!isStarted)} />{" "}
          {isInstant ? "Start at once" : "Start afterwards"}
        </label>
      )}
      <Omissions system={system} />
      <section className="sec">
        {isNew ? (
          <ul className="effects">
            <Effect icon={IconCopy} title={`${name} is not affected`}>
              the new system gets all disks of the backup
            </Effect>
            <Effect icon={IconWorld} title="It gets its own addresses" />
            {start && isInstant && (
              <Effect icon={IconPlayerPlay} title="It runs within seconds">
                it reads from {repository} until its disks are fetched, and cannot be migrated, backed up or snapshotted
                meanwhile
              </Effect>
            )}
          </ul>
        ) : (
          <RollbackEffects system={system} action={action} taken={taken}>
            <Effect icon={IconCloudDownload} title={`Only differences are read from ${repository}`} />
          </RollbackEffects>
        )}
      </section>
      <div className="panel-foot stack">
        {isNew && isCreated && copy !== name && (
          <p className="s2">
            System <SystemLink name={copy} /> exists. Select its name to open it.
          </p>
        )}
        <Cmd text={action.command} />
        <div className="row top-aligned wrap">
          <ActionButton
            key={target}
            action={action}
            look="pri"
            not={isNew && (!copy || isCreated) ? "Enter another name." : undefined}
            done={() => done(isNew ? copy : undefined)}
          />
          <span className="grow" />
          <Deletion name={name} backup={backup} />
        </div>
      </div>
    </>
  );
}

function Deletion({ name, backup, from }: { name: string; backup: Backup; from?: string }) {
  if (!may(useConnection().identity?.scope, "write")) return null;
  const question = {
    title: "Delete this backup",
    about: `${name}${from ? ` of the other cluster ${from}` : ""} cannot be restored to ${moment(backup.state.taken_ms)} any more. Other backups are not affected.`,
    make: () => actions.deleteBackup(backup.repository, name, shortId(backup.id), from),
    danger: true,
  };
  return <More look="quiet" opensUp questions={[question]} />;
}
