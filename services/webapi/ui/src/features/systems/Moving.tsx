//! A migration in progress: both nodes, the remaining time, a chart of what is left to copy, and the steps.

import { useElementSize } from "@mantine/hooks";
import { IconCheck } from "@tabler/icons-react";
import { useRef } from "react";
import { cancelJob } from "../../api/actions";
import { nodeOf, type Resource, statusOf } from "../../api/resource";
import { useResource } from "../../api/resources";
import { ActionButton } from "../../components/ActionButton";
import { Age, Bar, Head, NodeLink } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { rate, size, sizeOf, span, upper } from "../../lib/format";
import { useClock } from "../../lib/hooks";
import type { Progress } from "../../lib/jobs";
import { hostMemory } from "../../lib/memory";
import {
  advance,
  DISKS,
  durationOf,
  estimate,
  leftInWords,
  MEMORY,
  type MigrationProgress,
  NO_PROGRESS,
  type Shown,
  STEPS,
  SWITCH,
  smoothed,
} from "./migration";

/** `key`: the job's uid, so that each job begins with the first step. */
export function Moving({ job, system }: { job: Resource<"job">; system: Resource<"system"> }) {
  const { step = "", started_ms: start = 0, cancellable } = statusOf(job);
  const percent = statusOf(job).percent ?? undefined;
  useClock();
  const now = Date.now();
  const seen = useRef(NO_PROGRESS);
  seen.current = advance(seen.current, step, percent, now);
  const course = seen.current;
  const from = nodeOf(job);
  const isSwitched = nodeOf(system) !== from;
  const to = isSwitched ? nodeOf(system) : course.to;
  const isCopying = (course.at === DISKS || course.at === MEMORY) && percent !== undefined;
  // The job reports a percentage. Only the size of the memory is known, not how much of the disks has to be copied.
  const bytes: number | undefined = course.at === MEMORY ? system.spec.memory_bytes : undefined;
  const guess = estimate(course.points, now);
  const shown = useRef<Shown>(undefined);
  // Each step and each pass begins without an estimate.
  shown.current = guess && smoothed(shown.current, guess.leftMs, now);
  const leftMs = shown.current?.leftMs;
  const figures = [
    isCopying && (bytes ? sizeOf((bytes * percent) / 100, bytes) : `${percent}%`),
    guess &&
      (bytes ? rate((bytes * guess.percentPerS) / 100) : `${Number(guess.percentPerS.toPrecision(2))}% a second`),
  ];
  return (
    <section className="migration" aria-label="Migration">
      <div className="migration-way">
        <Host name={from} side="source" />
        <div className="migration-progress">
          <div className="row wrap">
            <h2 className="grow">{leftMs !== undefined ? leftInWords(leftMs) : STEPS[course.at]![1]}</h2>
            <span className="s2 num">{figures.filter(Boolean).join(", ")}</span>
          </div>
          <Bar part={percent === undefined ? Number(course.at >= SWITCH) : percent / 100} look="busy" />
          <p className="s2 small">
            {upper(step) || "Starting"}
            {guess && "; the estimate is for this step"}.{" "}
            {course.at < SWITCH && `If anything fails before the switch, ${system.name} stays on ${from}.`}
          </p>
        </div>
        <Host name={to} side="target" />
      </div>
      <div className="columns system">
        <div>
          <Head
            title={course.at >= MEMORY ? "Memory still to copy" : "Disk data still to copy"}
            beside={guess && "dotted: estimate"}
          />
          {isCopying ? (
            <Remaining
              points={course.points}
              now={now}
              leftMs={leftMs}
              say={(part) => (bytes ? size(bytes * part) : `${part * 100}%`)}
            />
          ) : (
            <p className="remaining idle s3">
              {course.at < SWITCH ? "The chart starts when data is copied." : "Everything is copied."}
            </p>
          )}
        </div>
        <div>
          <Head
            title="Steps"
            beside={
              <>
                started <Age since={start} after=" ago" />
              </>
            }
            more={cancellable && <ActionButton action={cancelJob(job.uid, from)} label="Cancel migration" look="s" />}
          />
          <Steps course={course} now={now} />
        </div>
      </div>
    </section>
  );
}

function Host({ name, side }: { name: string; side: "source" | "target" }) {
  const memory = hostMemory(useResource("node", name));
  return (
    <div className={`card migration-${side}`}>
      <p>
        {name && <NodeLink name={name} />} <span className="s3">{side}</span>
      </p>
      {memory && (
        <>
          <p className="s2 small num">{sizeOf(memory.whole - memory.free, memory.whole)} of memory used</p>
          <Bar part={memory.used} />
        </>
      )}
    </div>
  );
}

function Steps({ course, now }: { course: MigrationProgress; now: number }) {
  return (
    <ol className="lines steps">
      {STEPS.map(([, title, about], at) => {
        const took = durationOf(course, at, now);
        return (
          <li
            key={title}
            className={at > course.at ? "row s3" : "row"}
            aria-current={at === course.at ? "step" : undefined}
          >
            {at < course.at ? (
              <IconCheck size={14} stroke={2} className="icon ok" />
            ) : (
              <Glyph shape={at === course.at ? "busy" : "stopped"} size={14} />
            )}
            <span className="grow">
              {title} <small className="s3 small optional">{about}</small>
            </span>
            {took !== undefined && <span className="s3 small num">{span(took)}</span>}
          </li>
        );
      })}
    </ol>
  );
}

/** Room for the labels of the axes. */
const [LEFT, ABOVE, BELOW] = [58, 8, 22];
/** The shortest time axis, so that its labels differ. */
const AXIS_MIN_MS = 10_000;
/** Charts below this width label two times instead of four. */
const NARROW = 420;
const clock = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });

/** `say`: the label of a part of the whole, from 0 to 1. */
function Remaining({
  points,
  now,
  leftMs,
  say,
}: {
  points: Progress[];
  now: number;
  leftMs?: number;
  say: (part: number) => string;
}) {
  const { ref, width, height } = useElementSize();
  const [first, last] = [points[0]!, points.at(-1)!];
  const length = Math.max(AXIS_MIN_MS, (now + (leftMs ?? 0) - first.ms) * 1.05);
  const x = (ms: number) => LEFT + ((ms - first.ms) / length) * (width - LEFT);
  const y = (percent: number) => ABOVE + (percent / 100) * (height - ABOVE - BELOW);
  const line = [...points, { ...last, ms: now }]
    .map(({ ms, percent }) => `${x(ms).toFixed(1)} ${y(percent).toFixed(1)}`)
    .join("L");
  return (
    <div className="chart remaining" ref={ref} role="img" aria-label={`${100 - last.percent}% still to copy`}>
      {width > 0 && (
        <svg width={width} height={height} aria-hidden>
          {[0, 25, 50, 75, 100].map((percent) => (
            <g key={percent}>
              <path d={`M${LEFT} ${y(percent)}H${width}`} stroke="var(--line)" />
              <text x={LEFT - 6} y={y(percent) + 4} textAnchor="end">
                {say(1 - percent / 100)}
              </text>
            </g>
          ))}
          {(width < NARROW ? [0.2, 0.8] : [0.125, 0.375, 0.625, 0.875]).map((part) => (
            <text key={part} x={x(first.ms + part * length)} y={height - 4} textAnchor="middle">
              {clock.format(first.ms + part * length)}
            </text>
          ))}
          <path d={`M${LEFT} ${y(100)}L${line}V${y(100)}Z`} fill="var(--busy)" opacity="0.16" />
          <path d={`M${line}`} fill="none" stroke="var(--busy)" strokeWidth="1.5" strokeLinejoin="round" />
          {leftMs !== undefined && (
            <path
              d={`M${x(now)} ${y(last.percent)}L${x(now + leftMs)} ${y(100)}`}
              stroke="var(--busy)"
              strokeWidth="1.5"
              strokeDasharray="2 4"
            />
          )}
        </svg>
      )}
    </div>
  );
}
