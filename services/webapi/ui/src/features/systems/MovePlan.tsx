//! Migration of a system: the plan and the result. `Moving.tsx` shows the progress.

import { IconCheck, IconX } from "@tabler/icons-react";
import { useQueries, useQuery } from "@tanstack/react-query";
import { Link } from "@tanstack/react-router";
import { Fragment, useEffect, useState } from "react";
import { moveTo } from "../../api/actions";
import { planDetails } from "../../api/client";
import { useServers } from "../../api/live";
import { inWords } from "../../api/problem";
import { planPost } from "../../api/request";
import { nodeOf, type Resource, statusOf } from "../../api/resource";
import { useResource, useResources } from "../../api/resources";
import type { CheckMoveReply, Node } from "../../api/schema";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Bar, Waiting } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Glyph } from "../../components/Glyph";
import { size, span, upper } from "../../lib/format";
import { useClock } from "../../lib/hooks";
import { hostMemory } from "../../lib/memory";
import { memberStyle } from "../../lib/states";

/** Nodes that are asked for a plan before one is chosen. */
const ASKED_MAX = 12;

const planOf = (system: string, to: string, state?: unknown) => {
  const plan = planPost("/v1/systems/{name}/move", { name: system }, { to });
  return {
    queryKey: [plan, state],
    queryFn: () => planDetails(plan),
    staleTime: 10_000,
    retry: false,
  };
};

/** What a migration would do, in the search. */
export function MoveEffect({ system, to }: { system: string; to: string }) {
  const { data: plan, error } = useQuery(planOf(system, to));
  if (error) return <p className="warn">{upper(inWords(error))}</p>;
  if (!plan) return <Waiting rows={2} />;
  if (plan.obstacles.length) return <Obstacles plan={plan} />;
  return (
    <>
      <Effect plan={plan} />
      <MemoryShift name={system} to={to} />
      <p className="s2">
        <IconCheck size={15} stroke={2} className="icon ok" /> Both nodes found no obstacle
      </p>
    </>
  );
}

/** The memory in use on both nodes, before and after a migration. */
function MemoryShift({ name, to }: { name: string; to: string }) {
  const hosts = useResources("node").resources;
  const system = useResource("system", name);
  if (system?.state !== "running") return null;
  const bytes = system.stats.memory_bytes ?? system.spec.memory_bytes;
  const percent = (part: number) => `${Math.round(part * 100)}%`;
  return (
    <div className="shift">
      <span className="s3">Memory in use</span>
      {[nodeOf(system), to].map((node) => {
        const memory = hostMemory(hosts.find((one) => one.name === node));
        if (!memory) return null;
        const { whole, used: before } = memory;
        const after = Math.max(0, before + (node === to ? bytes : -bytes) / whole);
        return (
          <Fragment key={node}>
            <b>{node}</b>
            <span className="bar">
              <i style={{ width: percent(Math.min(before, after)) }} />
              {node === to && <i className="busy" style={{ left: percent(before), width: percent(after - before) }} />}
            </span>
            <span className="num s2">
              {percent(before)} → <b>{percent(after)}</b>
            </span>
          </Fragment>
        );
      })}
    </div>
  );
}

const Obstacles = ({ plan }: { plan: CheckMoveReply }) =>
  plan.obstacles.map((one) => (
    <p key={one} className="warn">
      <Glyph shape="warn" /> {upper(one)}
    </p>
  ));
const Effect = ({ plan }: { plan: CheckMoveReply }) => (
  <p className="s2">
    {plan.is_running
      ? "Live migration: the guest keeps running, and pauses for a moment at the end."
      : "The system is off: only its disks are copied."}{" "}
    {plan.disk_bytes > 0 && `${size(plan.disk_bytes)} of disk data are copied.`}
  </p>
);

/** `to`: the node that is looked at. */
export function MovePlan({
  system,
  to,
  close,
}: {
  system: Resource<"system">;
  to: string | undefined;
  close: () => void;
}) {
  const { name } = system;
  const nodes = useServers().filter((one) => one.name !== nodeOf(system) && memberStyle(one).glyph === "runs");
  const isAsked = (at: number) => at < ASKED_MAX || nodes[at]?.name === to;
  const plans = useQueries({
    queries: nodes.map((node, at) => ({
      ...planOf(name, node.name, [system.version, system.state]),
      enabled: isAsked(at),
    })),
  });
  const fits = (at: number) => plans[at]?.data?.obstacles.length === 0;
  const best = nodes.findIndex((_, at) => fits(at));
  // If no node fits, the first one tells why.
  const at = to
    ? nodes.findIndex((one) => one.name === to)
    : best < 0 && plans.every((one, at) => !one.isPending || !isAsked(at))
      ? 0
      : best;
  const [chosen, asked] = [nodes[at], plans[at]];
  const plan = asked?.data;
  const isAtWork = !!useMove(system);
  // From here on, the page shows the steps and the result.
  useEffect(() => {
    if (isAtWork) close();
  }, [isAtWork, close]);
  return (
    <Panel title={`Move ${name}`} close={close} plan>
      <p className="s2">
        This is the plan; nothing has happened yet. If anything fails, {name} stays on {nodeOf(system)}.
      </p>
      <ul className="lines">
        {nodes.map((node, at) => (
          <Choice
            key={node.uid}
            system={name}
            node={node}
            isChosen={node === chosen}
            says={
              plans[at]?.data
                ? fits(at)
                  ? ""
                  : "not possible now"
                : plans[at]?.error
                  ? "no answer"
                  : isAsked(at)
                    ? "checking"
                    : ""
            }
          />
        ))}
      </ul>
      {!nodes.length && <p className="warn">No other node is online.</p>}
      {to && !chosen && (
        <p className="warn">{to === nodeOf(system) ? `${name} is on ${to} already.` : `${to} is not online.`}</p>
      )}
      {!!asked?.error && <p className="warn">{upper(inWords(asked.error))}</p>}
      {plan && <Obstacles plan={plan} />}
      {plan && chosen && !plan.obstacles.length && (
        <>
          <Effect plan={plan} />
          <MemoryShift name={name} to={chosen.name} />
          <Cmd text={moveTo(name, chosen.name).command} />
        </>
      )}
      {chosen && fits(at) && (
        <ActionButton action={moveTo(name, chosen.name)} look="pri" label={`Move to ${chosen.name}`} done={close} />
      )}
    </Panel>
  );
}

function Choice({ system, node, isChosen, says }: { system: string; node: Node; isChosen: boolean; says: string }) {
  const memory = hostMemory(useResources("node").resources.find((one) => one.uid === node.uid));
  return (
    <li>
      <Link
        to="/systems/$name/move"
        params={{ name: system }}
        search={{ show: node.name }}
        replace
        className="choice"
        aria-current={isChosen || undefined}
      >
        <b>{node.name}</b>
        {memory && <Bar part={memory.used} />}
        <span className={says ? "s3 small" : "s2 small"}>
          {says || (memory?.free ? `${size(memory.free)} free` : "")}
        </span>
      </Link>
    </li>
  );
}

const useMoves = ({ name }: Resource<"system">): Resource<"job">[] =>
  useResources("job").resources.filter(
    (job) => job.places[0]?.status.verb === "system-move" && job.places[0].status.object_name === name,
  );
/** The job that migrates a system now. */
export const useMove = (system: Resource<"system">): Resource<"job"> | undefined =>
  useMoves(system).find((job) => job.state === "running");

/** How long the result of a migration is shown. */
const RESULT_MS = 10 * 60_000;
/** Results that were closed. */
const closed = new Set<string>();

/** The result of the last migration, until it is closed. */
export function Moved({ system }: { system: Resource<"system"> }) {
  const [, setClosed] = useState(0);
  const now = useClock(10_000);
  // Jobs only know the name. Uids begin with their time, so a smaller one belongs to an earlier system of this name.
  const endOf = (job: Resource<"job">) => statusOf(job).ended_ms ?? 0;
  const ended = useMoves(system).filter((job) => job.uid > system.uid && endOf(job) > now - RESULT_MS);
  const last = ended.sort((a, b) => endOf(b) - endOf(a))[0];
  if (!last || closed.has(last.uid)) return null;
  const { started_ms: start = 0, error } = statusOf(last);
  const isDone = last.state === "succeeded";
  return (
    <div className="card row moving" role="status">
      <Glyph shape={isDone ? "runs" : "warn"} size={14} />
      <span className="grow wrapped">
        <b>
          {isDone
            ? `Migration to ${nodeOf(system)} completed`
            : last.state === "cancelled"
              ? "Migration cancelled"
              : "Migration failed"}
        </b>{" "}
        <span className="s2">
          {isDone
            ? `in ${span(endOf(last) - start)}`
            : `${error?.message ? `${upper(error.message)}. ` : ""}${system.name} is still on ${nodeOf(system)}.`}
        </span>
      </span>
      <button
        type="button"
        className="btn quiet s"
        aria-label="Close"
        onClick={() => setClosed(closed.add(last.uid).size)}
      >
        <IconX size={14} stroke={1.75} />
      </button>
    </div>
  );
}
