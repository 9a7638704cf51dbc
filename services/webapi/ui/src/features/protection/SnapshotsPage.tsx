//! The snapshots and backups of a system over time, with the plans to revert to a snapshot and to clone it.

import { IconCamera, IconCopy, IconServer, IconWorld } from "@tabler/icons-react";
import { Link, useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect, useState } from "react";
import { may } from "../../api/action";
import * as actions from "../../api/actions";
import { useConnection } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import { useResources, useResourcesAt } from "../../api/resources";
import { copyName, fullName, shortName } from "../../api/rights";
import type { Consistency } from "../../api/schema";
import { Page, Panel } from "../../app/Page";
import type { Search } from "../../app/router";
import { ActionButton, isInDialog, isTyping } from "../../components/ActionButton";
import { Failed, Head, Time, Waiting } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Effect, RollbackEffects } from "../../components/Effect";
import { FormButton, More } from "../../forms/FormDialog";
import { count, listed, moment, size, some, span } from "../../lib/format";
import { isOff } from "../../lib/states";
import { BrowseFiles } from "./BrowseFiles";
import { destinationsOf } from "./backups";
import { copies, deletion, type Snapshot, snapshotAbout, TakeSnapshot, useSnapshots } from "./Snapshots";
import { clonesOf, SnapshotTimeline } from "./SnapshotTimeline";
import { BackUpNow, type Backup, useBackups, useCopies } from "./SystemBackups";
import { backupSchedules, retention, rhythm } from "./schedule";

const CONSISTENCY: Record<Consistency, string> = {
  memory: "disks and memory",
  files: "frozen file systems",
  off: "system was off",
  crash: "disks only",
};

export function SnapshotsPage() {
  const { name = "" } = useParams({ strict: false });
  const { resources, ready } = useResourcesAt("system");
  const system = resources.find((one) => one.name === name);
  const all = useSnapshots(name);
  const { show } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const choose = useCallback(
    (show?: string) => void navigate({ to: ".", search: (now: Search) => ({ ...now, show }), replace: true }),
    [navigate],
  );
  const close = useCallback(() => choose(), [choose]);
  const chosen = all?.find((one) => one.name === show);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const step = { j: 1, ArrowDown: 1, k: -1, ArrowUp: -1 }[event.key];
      if (
        !step ||
        !all?.length ||
        event.ctrlKey ||
        event.metaKey ||
        event.altKey ||
        isTyping(event) ||
        isInDialog(event)
      )
        return;
      event.preventDefault();
      const at = all.findIndex((one) => one.name === show);
      choose(all[Math.max(0, Math.min(all.length - 1, at < 0 ? 0 : at + step))]!.name);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [all, show, choose]);
  return (
    <Page
      title="Snapshots"
      root={{ to: "/systems", title: "Systems" }}
      up={{ to: `/systems/${name}`, title: name }}
      isNow
      panel={
        system &&
        chosen && <Plans system={system} systems={resources} snapshot={chosen} close={close} key={chosen.uid} />
      }
    >
      {!ready || !all ? (
        <Waiting rows={8} />
      ) : !system ? (
        <h1 className="say">There is no system {name}.</h1>
      ) : (
        <RestorePoints system={system} systems={resources} all={all} chosen={chosen} choose={choose} />
      )}
    </Page>
  );
}

function RestorePoints({
  system,
  systems,
  all,
  chosen,
  choose,
}: {
  system: Resource<"system">;
  systems: Resource<"system">[];
  all: Snapshot[];
  chosen?: Snapshot;
  choose: (name?: string) => void;
}) {
  const { name } = system;
  const schedules = useResources("schedule").resources;
  const repositories = useResources("repository").resources;
  const own = useCopies()?.filter((one) => one.system === name && !one.from) ?? [];
  const stored = own.filter((one) => one.count);
  const { all: backups, isPending, error, retry } = useBackups(stored);
  const backedUp = stored.reduce((sum, one) => sum + one.count, 0);
  const clones = (snapshot: string) => clonesOf(system, snapshot, systems);
  const by = (uid: string | null | undefined) =>
    uid ? `schedule ${schedules.find((one) => one.uid === uid)?.name ?? "(deleted)"}` : "a user";
  const destinations = destinationsOf(system, backupSchedules(schedules)(system), own, repositories);
  const plans = destinations.flatMap(({ schedule, repository }) =>
    schedule ? `${rhythm(schedule.spec)} to ${repository}, keeps ${retention(String(schedule.spec.keep))}` : [],
  );
  const about = [
    all.length > 0 &&
      `${some(all.length, "snapshot is", "snapshots are")} on ${nodeOf(system)} (${size(all.reduce((sum, one) => sum + one.bytes, 0))}).`,
    backedUp > 0 && `${some(backedUp, "backup is", "backups are")} in ${listed(stored.map((one) => one.repository))}.`,
  ];
  return (
    <>
      <h1 className="say">
        {all.length + backedUp
          ? `${name} has ${some(all.length + backedUp, "restore point")}.`
          : `No snapshots of ${name} yet.`}
      </h1>
      <p className="s2">{about.filter(Boolean).join(" ") || snapshotAbout(system)}</p>
      {all.length + backups.length > 0 && (
        <SnapshotTimeline
          snapshots={all}
          backups={backups.map((one) => one.state.taken_ms)}
          clones={clones}
          chosen={chosen}
          choose={choose}
        />
      )}
      <section className="sec">
        <Head
          title="Snapshots"
          beside={all.length ? "select one to revert or clone" : "none yet"}
          more={<TakeSnapshot system={system} />}
        />
        {all.length > 0 && (
          <div className="scroll">
            <table className="snapshots">
              <thead>
                <tr>
                  <th>Name</th>
                  <th>Taken</th>
                  <th className="optional">By</th>
                  <th className="optional">Contains</th>
                  <th className="r">Size</th>
                  <th className="r optional">Notes</th>
                </tr>
              </thead>
              <tbody>
                {all.map((one) => (
                  <tr
                    key={one.uid}
                    data-shown={one === chosen || undefined}
                    onClick={() => choose(one === chosen ? undefined : one.name)}
                  >
                    <td>
                      <button type="button">
                        <b>{one.name}</b>
                      </button>
                    </td>
                    <td>
                      <Time ms={one.taken} />
                    </td>
                    <td className="optional s2">{by(one.schedule)}</td>
                    <td className="optional s2">
                      {one.reason ? (
                        <span className="warn">{one.reason}</span>
                      ) : (
                        (CONSISTENCY[one.consistency] ?? one.consistency)
                      )}
                    </td>
                    <td className="r num">{size(one.bytes)}</td>
                    <td className="r optional s3 small">
                      {[
                        clones(one.name).length && `cloned as ${listed(clones(one.name), 2)}`,
                        one.until && `expires in ${span(one.until - Date.now())}`,
                      ]
                        .filter(Boolean)
                        .join(", ")}
                    </td>
                  </tr>
                ))}
              </tbody>
            </table>
          </div>
        )}
      </section>
      {repositories.length > 0 && (
        <section className="sec">
          <Head
            title="Backups"
            beside={plans.join("; ") || "no schedule"}
            more={<BackUpNow name={name} repositories={repositories} />}
          />
          {destinations
            .filter((one) => one.failure)
            .map((one) => (
              <p key={one.repository} className="warn small wrapped">
                Backups to {one.repository} fail: {one.failure}
              </p>
            ))}
          {error ? (
            <Failed error={error} retry={retry} />
          ) : isPending ? (
            <Waiting rows={3} />
          ) : (
            backups.length > 0 && <BackupTable name={name} backups={backups} />
          )}
        </section>
      )}
    </>
  );
}

const BACKUPS_LISTED = 60;

function BackupTable({ name, backups }: { name: string; backups: Backup[] }) {
  return (
    <div className="scroll">
      <table className="snapshots restores">
        <thead>
          <tr>
            <th>Taken</th>
            <th className="optional">Repository</th>
            <th className="optional">By</th>
            <th className="r optional">Read</th>
            <th className="r">Stored</th>
            <th className="r">Duration</th>
            <td />
          </tr>
        </thead>
        <tbody>
          {backups.slice(0, BACKUPS_LISTED).map(({ id, repository, state, statistics }) => (
            <tr key={id}>
              <td>
                <b>
                  <Time ms={state.taken_ms} />
                </b>
              </td>
              <td className="optional s2">{repository}</td>
              <td className="optional s2">{state.schedule ? `schedule ${state.schedule}` : "a user"}</td>
              <td className="r optional num s2">{size(statistics.read_bytes)}</td>
              <td className="r num s2">{size(statistics.stored_bytes)}</td>
              <td className="r num s2">{span(statistics.duration_ms)}</td>
              <td className="r">
                <Link
                  to="/protection"
                  search={{ show: name, of: repository, restore: id }}
                  className="btn s row-action"
                >
                  Restore
                </Link>
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      {backups.length > BACKUPS_LISTED && (
        <p className="s3 small">
          and {count(backups.length - BACKUPS_LISTED)} earlier ones, which “Restore” can select
        </p>
      )}
    </div>
  );
}

/** The effects of a revert and of a clone. Nothing happens before a button is pressed. */
function Plans({
  system,
  systems,
  snapshot,
  close,
}: {
  system: Resource<"system">;
  systems: Resource<"system">[];
  snapshot: Snapshot;
  close: () => void;
}) {
  const { identity } = useConnection();
  const navigate = useNavigate();
  const revert = actions.revert(system.name, snapshot.name, !isOff(system));
  // The name stays the same while the clone is being created.
  const [to] = useState(() => {
    for (let number = 1; ; number++) {
      const name = copyName(system.name, number === 1 ? "-clone" : `-clone-${number}`);
      if (!systems.some((one) => one.name === name)) return shortName(name);
    }
  });
  const clone = actions.clone(system.name, to, snapshot.name);
  return (
    <Panel
      title={
        <>
          <IconCamera size={18} stroke={1.75} className="icon" /> {snapshot.name}
        </>
      }
      close={close}
      plan
    >
      <p className="s2">
        {moment(snapshot.taken)}. These are plans; nothing has changed yet.{" "}
        {snapshot.reason && <span className="warn">{snapshot.reason}</span>}
      </p>
      <div>
        <BrowseFiles
          source={{ system: system.name, snapshot: snapshot.name }}
          title={`snapshot ${snapshot.name}`}
          look="s"
        />
      </div>
      <section className="sec stack">
        <h3 className="box-title">Revert to this snapshot</h3>
        <RollbackEffects
          system={system}
          action={revert}
          taken={snapshot.taken}
          hasMemory={snapshot.consistency === "memory"}
        />
        <Cmd text={revert.command} />
        <ActionButton action={revert} look="pri" />
      </section>
      {may(identity?.scope, "write") && (
        <section className="sec stack">
          <h3 className="box-title">Or inspect it in a clone</h3>
          <ul className="effects">
            {system.spec.type === "container" ? (
              <Effect
                icon={IconCopy}
                title={
                  <>
                    <b>{to}</b> gets a copy of the disks
                  </>
                }
              >
                on ext4, this takes time and as much space as their data
              </Effect>
            ) : (
              <Effect
                icon={IconCopy}
                title={
                  <>
                    <b>{to}</b> is ready at once
                  </>
                }
              >
                it uses space only for data that changes
              </Effect>
            )}
            <Effect icon={IconServer} title={`It is created on ${nodeOf(system)}, stopped`} />
            {system.spec.nics && (
              <Effect icon={IconWorld} title="It gets its own addresses">
                {system.name} is not affected
              </Effect>
            )}
          </ul>
          <Cmd text={clone.command} />
          <div className="row top-aligned">
            <ActionButton
              action={clone}
              done={() => void navigate({ to: "/systems/$name", params: { name: fullName(to) } })}
            />
            <More questions={copies(system, snapshot.name)} />
            <FormButton question={deletion(system.name, snapshot.name)} look="danger end" done={close}>
              Delete snapshot
            </FormButton>
          </div>
        </section>
      )}
    </Panel>
  );
}
