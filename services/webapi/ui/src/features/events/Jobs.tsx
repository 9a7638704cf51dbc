//! The list of jobs with the steps and the result of one of them: the drawer above the timeline, and the page of phones.

import { SegmentedControl } from "@mantine/core";
import { IconCheck, IconChevronDown } from "@tabler/icons-react";
import { Link, useNavigate } from "@tanstack/react-router";
import { useEffect, useRef, useState, useSyncExternalStore } from "react";
import { may } from "../../api/action";
import { cancelJob } from "../../api/actions";
import { useApi } from "../../api/client";
import { useConnection } from "../../api/live";
import { nodeOf, type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { ActionButton } from "../../components/ActionButton";
import { Age, Bar, NodeLink, Said, Time, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Entry } from "../../components/LogLines";
import { Remedies } from "../../components/Remedies";
import { useStableRows } from "../../components/useStableRows";
import { some, span, upper } from "../../lib/format";
import { inOrder, isNewFailure, isRunning, jobTitle, objectOf, type Progress, timeLeft } from "../../lib/jobs";
import { entriesOfJob, type LogEntry } from "../../lib/log";
import { partGlyph } from "../../lib/states";
import { useScore } from "../alarms";
import { see, seenAt, subscribeSeen } from "./seen";

const SHOWN_MAX = 100;
const uidOf = (job: Resource<"job">): string => job.uid;
const glyphOf = (job: Resource<"job">) =>
  job.state === "succeeded" ? (
    <IconCheck size={14} stroke={2} className="icon ok" role="img" aria-label={job.state} />
  ) : (
    <Glyph shape={isRunning(job) ? "busy" : partGlyph(job.state)} title={job.state} />
  );

/** Running jobs, and failed ones until somebody has looked at the list. */
export function useJobCounts(): { running: number; failed: number } {
  const jobs = useResources("job").resources;
  const seen = useSyncExternalStore(subscribeSeen, seenAt);
  return { running: jobs.filter(isRunning).length, failed: jobs.filter((job) => isNewFailure(job, seen)).length };
}

export function JobCounts() {
  const { running, failed } = useJobCounts();
  return (
    <>
      {running > 0 && <Glyph shape="busy" />}
      {running > 0 || !failed ? (running ? some(running, "job") : "Jobs") : ""}
      {failed > 0 && (
        <span className="bad">
          <Glyph shape="down" /> {running ? failed : some(failed, "job")} failed
        </span>
      )}
    </>
  );
}

type Shown = "recent" | "running" | "failed";

/** `end`: what stands beside the heading. `first`: the ID of the job that is shown first. */
export function Jobs({ end, first }: { end?: React.ReactNode; first?: string }) {
  const { resources: allJobs, ready: complete } = useResources("job");
  // What was new when the list was opened stays on top.
  const [seen] = useState(seenAt);
  const [shown, setShown] = useState<Shown>("recent");
  const [picked, setPicked] = useState(first);
  const list = useRef<HTMLUListElement>(null);
  const navigate = useNavigate();
  const all = inOrder(allJobs, seen);
  const [running, failed] = [all.filter(isRunning), all.filter((job) => job.state === "failed")];
  const { items: jobs, pointer } = useStableRows(
    { recent: all, running, failed }[shown].slice(0, SHOWN_MAX),
    uidOf,
    shown,
  );
  const chosen = (picked === first ? [...jobs, ...all] : jobs).find((job) => job.uid === picked) ?? jobs[0];
  // biome-ignore lint/correctness/useExhaustiveDependencies: a job that fails while the list is open counts as seen
  useEffect(() => {
    see();
  }, [failed.length]);
  useEffect(() => {
    list.current?.focus({ preventScroll: true });
  }, []);
  const onKey = (event: React.KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1, j: 1, k: -1 }[event.key];
    if (!chosen || (!step && event.key !== "Enter")) return;
    if (event.key === "Enter" && (event.target as HTMLElement).closest("a, button")) return;
    event.preventDefault();
    event.stopPropagation();
    if (!step) return void navigate({ to: objectOf(chosen).to as "/" });
    const next = jobs[Math.max(0, Math.min(jobs.length - 1, jobs.indexOf(chosen) + step))];
    setPicked(next?.uid);
    list.current?.querySelector(`[data-uid="${next?.uid}"]`)?.scrollIntoView({ block: "nearest" });
  };
  return (
    <>
      <div className="jobs-head row wrap">
        <h2 className="box-title">Jobs</h2>
        <SegmentedControl
          aria-label="Jobs that are shown"
          value={shown}
          onChange={(value) => setShown(value as Shown)}
          data={[
            { value: "recent", label: "Recent" },
            { value: "running", label: `Running ${running.length || ""}` },
            { value: "failed", label: `Failed ${failed.length || ""}` },
          ]}
        />
        <span className="grow" />
        {end}
      </div>
      {!complete ? (
        <Waiting rows={6} />
      ) : !jobs.length ? (
        <p className="nothing">
          {shown === "recent"
            ? "No jobs yet. Operations that take longer, like migrations and imports, appear here."
            : `No ${shown} jobs.`}
        </p>
      ) : (
        <div className="jobs">
          <ul ref={list} tabIndex={0} aria-label="Jobs" onKeyDown={onKey} {...pointer}>
            {jobs.map((job) => (
              <Row
                key={job.uid}
                job={job}
                isChosen={job === chosen}
                isGone={job.isGone}
                choose={() => setPicked(job.uid)}
              />
            ))}
          </ul>
          {chosen && <Details job={chosen} key={chosen.uid} />}
        </div>
      )}
    </>
  );
}

/** `00:48` alone could be taken for a duration. */
const isToday = (ms: number): boolean => new Date(ms).toDateString() === new Date().toDateString();

/** The percentage of a running job, and the time left as soon as its speed is known. */
export function JobProgress({ job }: { job: Resource<"job"> }) {
  const { step = "", verb } = statusOf(job);
  const percent = statusOf(job).percent ?? 0;
  const seen = useRef<{ step: string; first: Progress; last: Progress }>(undefined);
  const now = { ms: Date.now(), percent };
  if (!seen.current || seen.current.step !== step || percent < seen.current.last.percent)
    seen.current = { step, first: now, last: now };
  else if (percent > seen.current.last.percent) seen.current.last = now;
  const left = timeLeft(seen.current.first, seen.current.last);
  // Each step of a migration counts from 0 to 100.
  return `${percent}%${left === undefined ? "" : `, about ${span(Math.max(1000, left)).replace(/\.\d/, "")} left${verb === "system-move" ? " in this step" : ""}`}`;
}

function Row({
  job,
  isChosen,
  isGone,
  choose,
}: {
  job: Resource<"job">;
  isChosen: boolean;
  isGone?: boolean;
  choose: () => void;
}) {
  const { percent, step = "", started_ms: start = 0, error } = statusOf(job);
  const end = statusOf(job).ended_ms ?? start;
  return (
    <li data-uid={job.uid} data-gone={isGone || undefined} aria-current={isChosen || undefined}>
      <button type="button" tabIndex={-1} onClick={choose}>
        {glyphOf(job)}
        <b className="ell">{jobTitle(job)}</b>
        <span className="s3 small end num">
          {isRunning(job) ? (
            percent ? (
              <JobProgress job={job} />
            ) : (
              <Age since={start} />
            )
          ) : (
            <>
              {isToday(end) && "at "}
              <Time ms={end} />, {span(end - start)}
            </>
          )}
        </span>
        {isRunning(job) ? (
          percent ? (
            <Bar part={percent / 100} look="busy" />
          ) : (
            <small className="s2 small ell">{upper(step)}</small>
          )
        ) : (
          error && <small className="bad small ell">{error.message}</small>
        )}
      </button>
    </li>
  );
}

/** The steps of a job, and what else its service has written about it. */
function useJobLog(job: Resource<"job">): LogEntry[] {
  const { object_name: name = "", started_ms: start = 0, ended_ms: end } = statusOf(job);
  const enabled = may(useConnection().identity?.scope, "admin");
  const { data } = useApi(
    "/v1/nodes/{node}/jobs/{uid}/log",
    { node: nodeOf(job), uid: job.uid },
    { refetchInterval: isRunning(job) ? 3_000 : 30_000, enabled },
  );
  return entriesOfJob(data?.lines ?? [], job.uid, name, start, end);
}

/** The log and the result of a job, with the link to its object. */
function Details({ job }: { job: Resource<"job"> }) {
  const { identity } = useConnection();
  const { started_ms: start = 0, ended_ms: end, step, percent, error, cancellable, steps = [], actor } = statusOf(job);
  const isPaused = job.state === "paused";
  const problems = useScore(isPaused)?.groups.flatMap((group) => (group.kind === "job" ? group.problems : []));
  const remedies = isPaused ? problems?.find(({ name }) => name === job.uid)?.remedies : undefined;
  const object = objectOf(job);
  const entries = useJobLog(job);
  const isDeleted = job.state === "succeeded" && statusOf(job).verb?.endsWith("-delete");
  return (
    <section className="job" aria-label={jobTitle(job)}>
      <div className="row wrap">
        {glyphOf(job)}
        <h2 className="box-title grow">{jobTitle(job)}</h2>
        <Remedies remedies={remedies} />
        {cancellable && !remedies?.length && may(identity?.scope, steps.length ? "write" : "operate") && (
          <ActionButton action={cancelJob(job.uid, nodeOf(job))} look="s" />
        )}
        {!isDeleted && (
          <Link to={object.to as "/"} className="btn s">
            Show {object.name}
          </Link>
        )}
      </div>
      <p className="s2 small">
        On <NodeLink name={nodeOf(job)} />, started <Time ms={start} />
        {actor && ` by ${actor}`}
        {isPaused ? (
          ", paused"
        ) : isRunning(job) ? (
          <>
            , running for <Age since={start} />
          </>
        ) : (
          `, took ${span((end ?? start) - start)}`
        )}
      </p>
      {!!steps.length && (
        <p className="s2 small wrapped">Steps: {steps.map(({ name, state }) => `${name} (${state})`).join(", ")}</p>
      )}
      <ol className="mono">
        {" "}
        {entries.map((entry, at) => (
          <li key={`${entry.ms} ${at}`}>
            <Entry entry={entry} />
          </li>
        ))}
        {isRunning(job) && !entries.length && <li>{step}</li>}
      </ol>
      {isRunning(job) && !!percent && <Bar part={percent / 100} look="busy" />}
      {(job.state === "failed" || isPaused) && (
        <p className="bad wrapped" role="status">
          <Said text={upper(error?.message ?? "The job has failed.")} />
        </p>
      )}
      {job.state === "cancelled" && <p className="s2">Cancelled</p>}
      {job.state === "succeeded" && <p className="s2">Completed</p>}
    </section>
  );
}

/** Opens above the timeline, on every page. Its parent closes it with Esc. */
export function JobsDrawer({ close }: { close: () => void }) {
  return (
    <section
      className="drawer"
      aria-label="Jobs"
      onKeyDown={(event) => {
        if (event.key !== "Escape") return;
        event.stopPropagation();
        close();
      }}
    >
      <Jobs
        end={
          <>
            <span className="s3 small">
              <kbd>Shift J</kbd> shows and hides
            </span>
            <button type="button" className="btn quiet s" aria-label="Close" onClick={close}>
              <IconChevronDown size={16} stroke={1.75} />
            </button>
          </>
        }
      />
    </section>
  );
}
