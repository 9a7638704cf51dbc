//! The panel with one system, and parts that the page of the system shows as well.

import { IconArrowRight, IconLock, IconPlayerPlay, IconPower, IconRefresh } from "@tabler/icons-react";
import { useQuery } from "@tanstack/react-query";
import { Link } from "@tanstack/react-router";
import type { Action } from "../../api/action";
import { NO_QUORUM } from "../../api/action";
import * as actions from "../../api/actions";
import { useMembers, useNoQuorum } from "../../api/live";
import { named, nodeOf, type Resource, statusOf } from "../../api/resource";
import { deleteSystem } from "../../api/trash";
import { ActionButton, useObstacle } from "../../components/ActionButton";
import { Head, Meter, NodeLink, Said } from "../../components/basics";
import { Chart, useSeries, valuesOf } from "../../components/Chart";
import { Tags } from "../../components/Tags";
import { ask, More, type Opener, type Question } from "../../forms/FormDialog";
import { useAt } from "../../lib/at";
import { isAbout, isInternal } from "../../lib/events";
import { listed, plain, size, some, span, upper } from "../../lib/format";
import { shortened } from "../../lib/log";
import { memoryChart, memoryShare } from "../../lib/memory";
import { isOff, isRestoring, systemStyle } from "../../lib/states";
import { Lines, useEvents } from "../events";
import { copies, TakeSnapshot } from "../protection";
import { DeleteDialog } from "../trash";
import { outputQuery } from "./Console";
import { Parts } from "./Hardware";
import { useMove } from "./MovePlan";

const asked = (action: Action, danger = false): Question => ({
  title: action.label,
  about: action.ask?.about,
  make: () => action,
  danger,
});

/** The menu of a system. `down`: why its node cannot be asked. */
function questions(system: Resource<"system">, down?: string): (Question | false)[] {
  const { name, state } = system;
  return [
    !down && state === "running" && asked(actions.pause(name)),
    !down && ["running", "paused"].includes(state) && asked(actions.reset(name), true),
    !down && !isOff(system) && asked(actions.stop(name), true),
    ...copies(system),
    ask({
      title: "Rename",
      about: "The guest keeps its own host name until it is changed in the guest.",
      fields: { to: { label: "New name", value: name } },
      make: ({ to }) => (to && to !== name ? actions.rename("system", name, to) : "Enter another name."),
    }),
  ];
}

/** `obstacle`: why the user cannot delete anything now. */
function deletion(system: Resource<"system">, obstacle?: string): Opener {
  const { name } = system;
  // A disk without a size was attached from an existing volume, which is kept.
  const disks = named(system.spec.disks).filter((disk) => disk.size_bytes);
  const whole = disks.reduce((sum, disk) => sum + (disk.size_bytes ?? 0), 0);
  const force = !isOff(system) || undefined;
  return {
    title: "Delete",
    danger: true,
    not: system.runtime.protected ? `${name} is protected against deletion. Unprotect it first.` : obstacle,
    dialog: (close) => (
      <DeleteDialog
        object={system}
        contents={disks.length ? ` and ${some(disks.length, "disk")} with ${size(whole)}` : ""}
        isRunning={force}
        remove={(purge) => deleteSystem(name, { force, purge })}
        close={close}
      />
    ),
  };
}

export const ProtectedMark = ({ system }: { system: Resource<"system"> }) =>
  system.runtime.protected && (
    <span className="tag">
      <IconLock size={13} stroke={1.75} className="icon" /> Protected against deletion
    </span>
  );

/** `isMended`: another button, which fixes a problem, is the primary one. */
export function SystemActions({
  system,
  silent,
  isMended,
  hasSnapshot,
}: {
  system: Resource<"system">;
  silent: ReadonlySet<string>;
  isMended?: boolean;
  hasSnapshot?: boolean;
}) {
  const { name, state } = system;
  const members = useMembers();
  // The buttons stay while a job runs: one of them shows its result.
  const isAtWork = !!statusOf(system).job;
  const isUp = state === "running" || isAtWork;
  const down = silent.has(nodeOf(system)) ? `${nodeOf(system)} does not respond.` : undefined;
  const quiet = down ?? (isAtWork ? "Another job is running." : undefined);
  const isMoving = !!useMove(system);
  const isLost = useNoQuorum();
  const obstacle = useObstacle();
  const restoring = isRestoring(system) ? "The system is being restored." : undefined;
  const immovable = quiet ?? restoring ?? obstacle(actions.moveTo(name, ""));
  return (
    <>
      {isOff(system) && !isAtWork && (
        <ActionButton
          action={actions.start(name)}
          icon={IconPlayerPlay}
          look={isMended ? "" : "pri"}
          not={quiet ?? (isLost && system.spec.floating ? NO_QUORUM : undefined)}
        />
      )}
      {state === "paused" && (
        <ActionButton action={actions.resume(name)} icon={IconPlayerPlay} look="pri" not={quiet} />
      )}
      {isUp && <ActionButton action={actions.shutdown(name)} icon={IconPower} not={quiet} />}
      {isUp && <ActionButton action={actions.restart(name)} icon={IconRefresh} not={quiet} />}
      {members.length > 1 &&
        system.spec.type !== "container" &&
        (immovable ? (
          <button type="button" className="btn" disabled title={immovable}>
            <IconArrowRight size={15} stroke={1.75} className="icon optional" /> Move
          </button>
        ) : (
          <Link to="/systems/$name/move" params={{ name }} className="btn">
            <IconArrowRight size={15} stroke={1.75} className="icon optional" /> Move
          </Link>
        ))}
      {hasSnapshot && (
        <TakeSnapshot system={system} isShort not={down ?? (isMoving ? "The system is being migrated." : restoring)} />
      )}
      <More questions={[...questions(system, down), deletion(system, obstacle(deleteSystem(name)))]} />
    </>
  );
}

export function Load({ system }: { system: Resource<"system"> }) {
  const { spec, stats } = system;
  const series = useSeries("system", system.name);
  const [cpu, memory] = [valuesOf(series, "cpu_percent"), valuesOf(series, "memory_bytes")];
  if (system.state !== "running" || stats.cpu_percent === undefined) return null;
  const share = memoryShare(system);
  const part = stats.cpu_percent / 100 / (spec.cpus || 1);
  return (
    <div className="loads">
      {series && cpu && memory ? (
        <>
          <Chart
            small
            title="CPU"
            series={series}
            lines={[{ values: cpu, colour: "var(--ok)" }]}
            top={100 * (spec.cpus || 1)}
            say={(value) => `${Math.round(value / (spec.cpus || 1))}%`}
          />
          <Chart
            small
            {...memoryChart(system, memory)}
            series={series}
            lines={[{ values: memory, colour: "var(--ok)" }]}
            say={size}
          />
        </>
      ) : (
        <>
          <Meter name="CPU" value={`${Math.round(part * 100)}%`} part={part} />
          {share === undefined ? (
            <p className="row top-aligned small">
              Host memory <span className="s3 end num">{size(stats.memory_bytes)}</span>
            </p>
          ) : (
            <Meter name="Memory" value={size(stats.memory_bytes)} part={share} />
          )}
        </>
      )}
    </div>
  );
}

export function History({ uid, most = 8 }: { uid: string; most?: number }) {
  const events = useEvents((one) => isAbout(one, uid) && !isInternal(one), most);
  if (!events.length) return <p className="s3 small">No entries in the retained log.</p>;
  return <Lines events={events} hasUndo />;
}

export function Sentence({ system, silent }: { system: Resource<"system">; silent: ReadonlySet<string> }) {
  const look = systemStyle(system, silent);
  const since = statusOf(system).since_ms;
  return (
    <>
      {look.word} on <NodeLink name={nodeOf(system)} /> {since ? `for ${span(Date.now() - since)}` : ""}
    </>
  );
}

const LAST_LINES = 4;

/** The end of the console's output. */
function LastLines({ system }: { system: Resource<"system"> }) {
  const isNow = useAt() === undefined;
  const { data } = useQuery({ ...outputQuery(system, 3 * LAST_LINES), enabled: isNow });
  const lines = (data?.lines ?? [])
    .map((line) => shortened(plain(line)))
    .filter((line) => line.trim())
    .slice(-LAST_LINES);
  if (!isNow || !lines.length) return null;
  return (
    <section className="sec">
      <Head title="Last output" />
      <ol className="mono last-lines">
        {lines.map((line, at) => (
          <li key={at}>{line}</li>
        ))}
      </ol>
    </section>
  );
}

export function SystemPanel({ system, silent }: { system: Resource<"system">; silent: ReadonlySet<string> }) {
  const networks = named(system.spec.nics).map((nic) => nic.network ?? nic.name);
  return (
    <>
      <p className="s2">
        <Sentence system={system} silent={silent} /> <ProtectedMark system={system} />
      </p>
      <Tags resource={system} />
      {system.reason && (
        <p className="warn small wrapped">
          <Said text={upper(system.reason)} />
        </p>
      )}
      <div className="row wrap panel-actions">
        {system.state === "running" && (
          <Link to="/systems/$name" params={{ name: system.name }} className="btn pri">
            Console
          </Link>
        )}
        <SystemActions system={system} silent={silent} />
      </div>
      <Load system={system} />
      <LastLines system={system} />
      <section className="sec">
        <Head
          title="Hardware"
          beside={
            networks.length ? `${networks.length > 1 ? "networks" : "network"} ${listed(networks)}` : "no network"
          }
        />
        <Parts system={system} />
      </section>
      <section className="sec">
        <Head title="History" />
        <History uid={system.uid} most={5} />
      </section>
    </>
  );
}
