//! Actions on all selected systems: a confirmation that names them, the progress, and the reason of each failure.

import { NativeSelect, TextInput } from "@mantine/core";
import { useState } from "react";
import { type Action, may } from "../../api/action";
import * as actions from "../../api/actions";
import { useConnection, useServers } from "../../api/live";
import { inWords } from "../../api/problem";
import { named, nodeOf, type Resource } from "../../api/resource";
import type { Scope } from "../../api/schema";
import { deleteSystem, undelete } from "../../api/trash";
import { Confirm, perform, useObstacle } from "../../components/ActionButton";
import { ErrorBoundary, onDemand } from "../../components/ErrorBoundary";
import { listed, size, some } from "../../lib/format";
import { hasVolumes, isOff, memberStyle } from "../../lib/states";
import { tagPatch } from "../../lib/tags";
import { nextName } from "../protection";
import { keepInWords, useKeepMs } from "../trash";

/** Systems that are worked on at the same time: each needs one of the 64 calls and watches that a browser may have. */
const AT_ONCE = 32;
/** Migrations share the network of the nodes. */
const MOVES_AT_ONCE = 2;
/** Failures that are listed. */
const LISTED = 5;

interface Task {
  label: string;
  /** The words before "3 systems"; default: the label. */
  verb?: string;
  scope: Scope;
  fits: (system: Resource<"system">) => boolean;
  /** `value`: the answer to its question. */
  make: (system: Resource<"system">, value: string) => Action;
  atOnce?: number;
  /** Whether there is nothing to do for a system. */
  isDone?: (system: Resource<"system">, value: string) => boolean;
  about?: (on: Resource<"system">[]) => string;
  /** The task that reverses it. */
  undo?: Task;
  /** What has to be chosen or typed first. */
  question?: { label: string; value: string; choices?: string[]; wanted?: string };
}
interface Plan {
  task: Task;
  on: Resource<"system">[];
  value?: string;
}
interface Outcome extends Plan {
  done: number;
  all: number;
  failed: { system: Resource<"system">; why: string }[];
}

/** The systems for which there is something to do. */
const left = ({ task, on }: Plan, value: string): Resource<"system">[] =>
  on.filter((system) => !task.isDone?.(system, value));
const isRunning = ({ state }: Resource<"system">): boolean => state === "running";
/** A task that does the same to each system, with the confirmation of a single one. */
const simple = (make: (name: string) => Action, fits: Task["fits"]): Task => {
  const { label, scope, ask } = make("");
  return { label, scope, fits, make: ({ name }) => make(name), about: () => ask?.about ?? "" };
};

function deletionOf(on: Resource<"system">[], keepMs?: number): string {
  // A disk without a size was attached from an existing volume, which is kept.
  const disks = on.flatMap((system) => named(system.spec.disks)).filter((disk) => disk.size_bytes);
  const running = on.filter((system) => !isOff(system)).length;
  const bytes = disks.reduce((sum, disk) => sum + (disk.size_bytes ?? 0), 0);
  const first = running ? `${some(running, "system is", "systems are")} powered off first. ` : "";
  if (keepMs) return `${first}The recycle bin keeps the systems and their disks for ${keepInWords(keepMs)}.`;
  return `${first}${disks.length ? `${some(disks.length, "disk")} with ${size(bytes)} ${disks.length === 1 ? "is" : "are"} deleted as well. ` : ""}This cannot be undone.`;
}

const BulkEdit = onDemand(() => import("./BulkEdit"));
/** Its value is a merge patch in JSON. */
const EDIT: Task = {
  label: "Edit",
  scope: "write",
  fits: () => true,
  make: (system, patch) => actions.change(system, JSON.parse(patch || "{}") as object),
};

const tasks = (nodes: string[], keepMs?: number): Task[] => [
  simple(actions.start, isOff),
  simple(actions.shutdown, isRunning),
  simple(actions.restart, isRunning),
  simple(actions.pause, isRunning),
  simple(actions.resume, ({ state }) => state === "paused"),
  {
    label: "Move",
    scope: "write",
    atOnce: MOVES_AT_ONCE,
    fits: (system) => system.spec.type !== "container" && nodes.some((node) => node !== nodeOf(system)),
    make: ({ name }, to) => actions.moveTo(name, to),
    isDone: (system, to) => nodeOf(system) === to,
    about: () => "Running systems keep running while they are moved.",
    question: { label: "To node", value: "", choices: nodes },
  },
  {
    label: "Take snapshot",
    verb: "Take snapshots of",
    scope: "write",
    fits: hasVolumes,
    make: ({ name }, as) => actions.snapshot(name, as),
    about: () =>
      "Keeps the current contents of the disks of each system, also while it runs. Containers are paused while their disks are copied.",
    question: { label: "Name of the snapshots", value: nextName() },
  },
  EDIT,
  {
    label: "Tag",
    scope: "write",
    fits: () => true,
    make: (system, text) => actions.change(system, tagPatch(text)),
    about: () => "Tags are names, with or without a value. Filters and groups use them.",
    question: { label: "Tags, separated by spaces", value: "" },
  },
  {
    label: "Delete",
    scope: "write",
    fits: ({ runtime }) => !runtime.protected,
    make: (system) => deleteSystem(system.name, { force: !isOff(system) || undefined }),
    about: (on) => deletionOf(on, keepMs),
    ...(keepMs
      ? { undo: { label: "Undelete", scope: "write", fits: () => true, make: (system) => undelete(system) } }
      : { question: { label: "Type delete to confirm", value: "", wanted: "delete" } }),
  },
];

/** `systems`: the selected ones that the list shows. */
export function Bulk({ systems, clear }: { systems: Resource<"system">[]; clear: () => void }) {
  const [plan, setPlan] = useState<Plan>();
  const [outcome, setOutcome] = useState<Outcome>();
  const { identity } = useConnection();
  const nodes = useServers()
    .filter((one) => memberStyle(one).glyph === "runs")
    .map((one) => one.name);
  const keepMs = useKeepMs(systems.length > 0);
  const allowed = tasks(nodes, keepMs).filter((task) => may(identity?.scope, task.scope));
  const obstacle = useObstacle();
  const isBusy = !!outcome && outcome.done < outcome.all;
  if (!systems.length && !outcome) return null;

  const run = async (plan: Plan, value: string) => {
    const on = left(plan, value);
    let now: Outcome = { ...plan, value, done: 0, all: on.length, failed: [] };
    const tell = (change: Partial<Outcome>) => {
      now = { ...now, ...change };
      setOutcome(now);
    };
    tell({});
    const queue = [...on];
    const worker = async () => {
      for (let system = queue.shift(); system; system = queue.shift()) {
        const why = await perform(plan.task.make(system, value)).then(() => undefined, inWords);
        tell({ done: now.done + 1, failed: why === undefined ? now.failed : [...now.failed, { system, why }] });
      }
    };
    await Promise.all(Array.from({ length: plan.task.atOnce ?? AT_ONCE }, worker));
  };
  const close = () => setPlan(undefined);
  const { label, undo } = outcome?.task ?? {};
  const succeeded = (undo && outcome?.on.filter((one) => !outcome.failed.some(({ system }) => system === one))) || [];
  return (
    // biome-ignore lint/a11y/useSemanticElements: the styles of sections do not apply to this bar
    <div className="bulk" role="region" aria-label="Selected systems">
      <div className="row wrap">
        {systems.length > 0 && (
          <>
            <b>{systems.length} selected</b>
            <span className="optional ell">on {listed([...new Set(systems.map(nodeOf))].sort(), 3)}</span>
          </>
        )}
        <span className="grow" />
        {isBusy ? (
          <span role="status">
            {label}: {outcome.done} of {outcome.all} done
          </span>
        ) : (
          <>
            {!allowed.length && <span>You can only read.</span>}
            {allowed.map((task) => {
              const on = systems.filter(task.fits);
              const why = on[0] && obstacle(task.make(on[0], ""));
              return (
                on.length > 0 && (
                  <button
                    key={task.label}
                    type="button"
                    aria-haspopup="dialog"
                    disabled={!!why}
                    title={why}
                    onClick={() => setPlan({ task, on })}
                  >
                    {task.label} {on.length === systems.length ? "" : on.length}
                  </button>
                )
              );
            })}
            <button
              type="button"
              onClick={() => {
                setOutcome(undefined);
                clear();
              }}
            >
              {systems.length ? "Clear selection" : "Close"}
            </button>
          </>
        )}
      </div>
      {!isBusy && outcome && (
        <div className="small" role="status">
          {label}: {some(outcome.all - outcome.failed.length, "system")} done
          {outcome.failed.length ? `, ${outcome.failed.length} failed` : ""}.
          <ul>
            {outcome.failed.slice(0, LISTED).map(({ system, why }) => (
              <li key={system.uid}>
                <b>{system.name}</b>: {why}
              </li>
            ))}
          </ul>
          {undo && succeeded.length > 0 && (
            <button type="button" onClick={() => void run({ task: undo, on: succeeded }, "")}>
              Undo
            </button>
          )}
          {outcome.failed.length > 0 && (
            <button
              type="button"
              onClick={() =>
                setPlan({ task: outcome.task, value: outcome.value, on: outcome.failed.map((one) => one.system) })
              }
            >
              Retry {outcome.failed.length}
            </button>
          )}
        </div>
      )}
      {plan?.task === EDIT && !plan.value ? (
        <ErrorBoundary part="The dialog" isOver close={close}>
          <BulkEdit systems={plan.on} save={(patch) => void run(plan, JSON.stringify(patch))} close={close} />
        </ErrorBoundary>
      ) : (
        plan && <Sure plan={plan} run={(value) => void run(plan, value)} close={close} />
      )}
    </div>
  );
}

function Sure({ plan, run, close }: { plan: Plan; run: (value: string) => void; close: () => void }) {
  const { label, verb = label, about, question } = plan.task;
  const [value, setValue] = useState(
    plan.value ?? question?.choices?.find((one) => left(plan, one).length) ?? question?.value ?? "",
  );
  const on = left(plan, value);
  const count = some(on.length, "system");
  const isReady = !question || (on.length > 0 && (question.wanted ? value === question.wanted : !!value));
  return (
    <Confirm
      title={`${verb} ${count}?`}
      about={about?.(on) ?? ""}
      label={`${verb} ${count}`}
      yes={() => run(value)}
      close={close}
      isReady={isReady}
    >
      <ul className="names">
        {on.map((system) => (
          <li key={system.uid}>
            <b>{system.name}</b> <span className="s3">{nodeOf(system)}</span>
          </li>
        ))}
      </ul>
      {question?.choices ? (
        <NativeSelect
          label={question.label}
          value={value}
          onChange={(event) => setValue(event.target.value)}
          data={question.choices}
        />
      ) : (
        question && (
          <TextInput
            data-autofocus
            label={question.label}
            value={value}
            onChange={(event) => setValue(event.target.value)}
            autoComplete="off"
            spellCheck={false}
          />
        )
      )}
    </Confirm>
  );
}
