//! The page of a node that is down: the plan that continues its systems on other nodes. Nothing here asks that node.

import { NativeSelect } from "@mantine/core";
import { IconArrowBackUp, IconCheck, IconClock, IconPlayerPlay, IconPower } from "@tabler/icons-react";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { type Action, act, may } from "../../api/action";
import { READ, sendPlan, useApi } from "../../api/client";
import { useConnection, useQuorum, useServers } from "../../api/live";
import { planPost } from "../../api/request";
import { type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { Job, Node, RecoveredSystem } from "../../api/schema";
import { ActionButton, stepOf } from "../../components/ActionButton";
import { Checkbox, Failed, Head, Said, SystemLink, Waiting } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Effect } from "../../components/Effect";
import { Glyph } from "../../components/Glyph";
import { listed, size, some, span, upper, when } from "../../lib/format";
import { useClock } from "../../lib/hooks";
import { fieldsIn, word } from "../../lib/spec";
import { memberStyle } from "../../lib/states";

/** A loss of more than this is marked. */
const RECENT_MS = 3_600_000;

type Choice = { systems?: string; on?: string };

function recovery(name: string, choice: Choice, label: string): Action {
  const options = Object.entries(choice).flatMap(([option, value]) => (value ? ` --${option} ${word(value)}` : []));
  return {
    ...act("recoverNode", label, { name, ...choice }),
    command: `acpctl recover node ${word(name)}${options.join("")}`,
  };
}

/** `version` changes with the systems that the plan is about. */
const useRecoveryPlan = (node: string, choice: Choice, version: string, enabled: boolean) =>
  useQuery({
    queryKey: [READ, "recovery", node, choice, version],
    queryFn: () => sendPlan(planPost("/v1/nodes/{node}/recover", { node }, choice)),
    placeholderData: keepPreviousData,
    // The copies and the free memory can change, and so can the reason for a refusal.
    refetchInterval: 10_000,
    retry: false,
    enabled,
  });

/** The newest recovery since the node is down, whoever has started it. */
function useRecoveryJob({ name, for_ms }: Node): Job | undefined {
  const since = Date.now() - (for_ms ?? Infinity);
  const begun = (job: Resource<"job">) => statusOf(job).started_ms ?? 0;
  const [newest] = useResources("job")
    .resources.filter((job) => statusOf(job).verb === "node-recover" && statusOf(job).object_name === name)
    .filter((job) => job.state === "running" || begun(job) > since)
    .sort((a, b) => begun(b) - begun(a));
  return useApi("/v1/jobs/{uid}", { uid: newest?.uid ?? "" }, { enabled: !!newest, refetchInterval: 2_000 }).data;
}

export default function Recover({ member }: { member: Node }) {
  const { name } = member;
  const all = useResources("system").resources;
  const systems = all.filter(({ spec }) => spec.node === name);
  const mirrored = all.filter(({ spec, runtime }) => runtime.mirror && [spec.node, spec.partner].includes(name));
  const isAdmin = may(useConnection().identity?.scope, "admin");
  const job = useRecoveryJob(member);
  const isRunning = job?.state === "running";
  /** At first, the systems that have a new node are selected. */
  const [toggled, setToggled] = useState<string[]>([]);
  const [on, setOn] = useState<string>();
  const version = systems.map(({ uid }) => uid).join();
  const whole = useRecoveryPlan(name, { on }, version, isAdmin && !isRunning);
  const rows = (whole.data?.details?.systems ?? []).filter((row) => systems.some((one) => one.name === row.name));
  const isChosen = (system: string) =>
    toggled.includes(system) === rows.some((row) => row.name === system && !row.target);
  const offered = [...rows, ...mirrored].map((one) => one.name);
  const names = offered.filter(isChosen);
  // Without a filter, the job would fail because of the systems that have no copy.
  const choice = { systems: names.length === offered.length ? undefined : names.join(), on };
  const plan = useRecoveryPlan(name, choice, version, isAdmin && !isRunning && names.length > 0);
  const able = rows.filter((row) => row.target).length + mirrored.filter(({ spec }) => spec.node === name).length;
  const failed = fieldsIn(fieldsIn(job?.result).failed);
  const toggle = (system: string) =>
    setToggled(toggled.includes(system) ? toggled.filter((one) => one !== system) : [...toggled, system]);
  const [isOff, setOff] = useState(false);
  const not = isOff ? undefined : `Confirm first that ${name} is switched off or disconnected.`;
  const action = recovery(name, choice, `Recover ${some(names.length, "system")}`);
  // The rows say the rest.
  const effects = (plan.data?.effects ?? [])
    .filter((one) => !rows.some((row) => one.startsWith(`system ${row.name} `)))
    .map((one) => one.replace(/ for it$/, " too"));
  const isCurrent = !!plan.data && !plan.isPlaceholderData && !plan.error && !whole.isPlaceholderData;
  return (
    <div className="recover">
      <div>
        <h1 className="say">
          <Glyph shape="down" size={16} /> {name} is down.{" "}
          {whole.data && systems.length > 0 && `${able} of its ${some(systems.length, "system")} can be recovered.`}
        </h1>
        <p className="s2">
          {member.for_ms ? `Down for ${span(member.for_ms)}. ` : ""}
          {upper(member.liveness?.evidence ?? "")}
        </p>
        <Advice name={name} />
        <section className="sec">
          <Head title={`Systems on ${name}`} beside={systems.length ? "" : "none"} />
          {whole.error ? (
            <Failed error={whole.error} retry={() => void whole.refetch()} />
          ) : (
            whole.isLoading && <Waiting />
          )}
          <ul className="lines">
            {systems.map((system) => {
              const first = rows.find((one) => one.name === system.name);
              const row = plan.data?.details?.systems.find((one) => one.name === system.name) ?? first;
              return (
                <Row
                  key={system.uid}
                  system={system}
                  row={row}
                  isChosen={isChosen(system.name)}
                  toggle={() => toggle(system.name)}
                >
                  {row?.target && !!failed[system.name] && (
                    <div className="row row-failure">
                      <span className="bad wrapped grow">
                        <Said text={upper(String(failed[system.name]))} />
                      </span>
                      {!isRunning && (
                        <ActionButton
                          action={recovery(name, { systems: system.name, on }, "Retry")}
                          not={not}
                          look="s"
                        />
                      )}
                    </div>
                  )}
                </Row>
              );
            })}
          </ul>
          {!isAdmin && systems.length > 0 && <p className="s2">Only an admin can see the plan and recover them.</p>}
        </section>
        {job && <Results job={job} except={systems.map((one) => one.name)} />}
      </div>
      {isAdmin && (able > 0 || mirrored.length > 0 || !!on) && (
        <section className="card stack recover-plan" aria-label="Recovery">
          <h2 className="state">{isRunning ? "Recovering" : action.label}</h2>
          <p className="s2" role="status">
            {isRunning ? upper(stepOf(job)) : "Preview. Nothing has changed yet."}
          </p>
          <ul className="effects">
            {names.length > 0 &&
              [...new Set(effects)].map((one) => <Effect key={one} icon={IconPlayerPlay} title={upper(one)} />)}
            {[...(plan.data?.obstacles.map((one) => one.message) ?? []), ...(plan.data?.warnings ?? [])].map((one) => (
              <Effect key={one} title={<Said text={upper(one)} />} />
            ))}
            <Effect icon={IconArrowBackUp} title={`If ${name} returns, its copies stay stopped`}>
              their disks are kept until you delete them
            </Effect>
            <Effect icon={IconClock} title="You can close this page">
              the recovery continues as a job
            </Effect>
          </ul>
          {plan.error && !whole.error && <Failed error={plan.error} />}
          {!mirrored.length && <Target lost={name} on={on} set={setOn} />}
          <label className="row">
            <Checkbox checked={isOff} change={() => setOff(!isOff)} />
            <b>{name} is switched off or disconnected</b>
          </label>
          <p className="s2 small">ACP cannot check this. If {name} is still running, these systems would run twice.</p>
          <Cmd text={action.command} />
          <ActionButton
            action={action}
            look="pri"
            not={
              isRunning
                ? "A recovery is running."
                : !names.length
                  ? "Select a system."
                  : !isCurrent
                    ? "There is no plan yet."
                    : not
            }
          />
        </section>
      )}
    </div>
  );
}

function Target({ lost, on, set }: { lost: string; on?: string; set: (node?: string) => void }) {
  const others = useServers().filter((one) => one.name !== lost && memberStyle(one).glyph === "runs");
  return (
    <NativeSelect
      label="To node"
      data={[{ value: "", label: "the best one for each system" }, ...others.map((one) => one.name)]}
      value={on ?? ""}
      onChange={(event) => set(event.target.value || undefined)}
    />
  );
}

function Advice({ name }: { name: string }) {
  const voters = useQuorum()?.voters.map((one) => one.name) ?? [];
  const others = voters.filter((one) => one !== name);
  const isAtLimit = voters.includes(name) && others.length === Math.floor(voters.length / 2) + 1;
  return (
    <ul className="effects advice">
      <Effect icon={IconPower} title="Check power and cables first">
        If {name} starts again, nothing is lost.
      </Effect>
      {isAtLimit && <Effect title={`Keep ${listed(others)} running`}>The quorum needs each of them.</Effect>}
    </ul>
  );
}

interface RowProps {
  system: Resource<"system">;
  /** Absent: the plan is not there yet, or the system does not need it. */
  row?: RecoveredSystem;
  isChosen: boolean;
  toggle: () => void;
  children: React.ReactNode;
}

function Row({ system: { name, spec, runtime }, row, isChosen, toggle, children }: RowProps) {
  const age = useClock(10_000) - (row?.source?.taken_ms ?? 0);
  const { source, target } = row ?? {};
  const cell = (title: string, content: React.ReactNode, look = "") => (
    <span className={`wrapped ${look}`}>
      <small className="s3 small">{title}</small> {content}
    </span>
  );
  return (
    <li className="recover-row" aria-label={name}>
      <span>
        {(target || source || runtime.mirror) && (
          <Checkbox checked={isChosen} change={toggle} label={`Recover ${name}`} />
        )}
      </span>
      <span className="wrapped">
        <SystemLink name={name} />
        <small className="s3 small">
          {target && !row?.start ? "stays stopped" : `${size(spec.memory_bytes)} memory`}
        </small>
      </span>
      {target && (
        <>
          {cell(
            "Recover from",
            source
              ? `${source.repository ? "Backup" : "Replica"} of ${when(source.taken_ms)}${source.repository ? ` (${source.repository})` : ""}`
              : "its image",
          )}
          {cell(
            "Changes that are lost",
            source ? `the last ${span(age)}` : "files outside its volumes",
            source && age > RECENT_MS ? "warn" : "",
          )}
          {cell("To node", <b>{target}</b>)}
        </>
      )}
      {!row && spec.floating && (
        <span className="s2 remark">
          {runtime.mirror ? `It has a copy on ${spec.partner}.` : "It fails over by itself."}
        </span>
      )}
      {row?.problem && (
        <span className={target ? "warn wrapped row-failure" : "bad wrapped remark"}>
          <Said text={upper(row.problem)} />
        </span>
      )}
      {children}
    </li>
  );
}

/** The systems that the job has taken off the node. `except`: those that still have their row. */
function Results({ job: { result, state, error }, except }: { job: Job; except: string[] }) {
  const linesOf = (list: unknown) => Object.entries(fieldsIn(list)).filter(([name]) => !except.includes(name));
  const [recovered, failed] = [linesOf(fieldsIn(result).recovered), linesOf(fieldsIn(result).failed)];
  // Such an error belongs to no system.
  const reason = state !== "running" && !Object.keys(fieldsIn(fieldsIn(result).failed)).length && error?.message;
  if (!recovered.length && !failed.length && !reason) return null;
  return (
    <section className="sec" aria-label="Result">
      <Head title="Result of the recovery" />
      <ul className="effects">
        {reason && <Effect title={<Said text={upper(reason)} />} />}
        {recovered.map(([name, text]) => (
          <Effect
            key={name}
            icon={IconCheck}
            title={
              <>
                <SystemLink name={name} /> {String(text)}
              </>
            }
          />
        ))}
        {failed.map(([name, text]) => (
          <Effect
            key={name}
            title={
              <>
                <SystemLink name={name} />: <Said text={String(text)} />
              </>
            }
          />
        ))}
      </ul>
    </section>
  );
}
