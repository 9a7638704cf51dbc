//! The course of a migration, from the steps and percentages that its job reports: rate, remaining time, and the duration of each step.
//!
//! A job only has its current progress, so the course begins when the page is opened.

import { span } from "../../lib/format";
import { type Progress, timeLeft } from "../../lib/jobs";

/** The steps in their order, each with a word that the job's step contains. */
export const STEPS: [word: RegExp, title: string, about: string][] = [
  [/^(asking|checking)/, "Check", "resources of the target"],
  [/^(reserving|preparing)/, "Prepare", "disks and interfaces on the target"],
  [/^copying (disks|snapshots)/, "Copy disks", "including changes made meanwhile"],
  [/^copying memory/, "Copy memory", "the guest keeps running"],
  [/^(hand|switch)/, "Switch over", "the guest pauses for a moment"],
  [/^(clear|clean)/, "Clean up", "on the old node"],
];
export const [DISKS, MEMORY, SWITCH] = [2, 3, 4];

export interface MigrationProgress {
  /** The job's own words for its step. */
  step: string;
  /** The place of the step in `STEPS`. */
  at: number;
  /** The target node; empty until a step has named it. */
  to: string;
  /** When each step began, by its place in `STEPS`, if the page saw that. */
  begun: Record<number, number>;
  /** The progress of the current step, the oldest first. */
  points: Progress[];
}
export const NO_PROGRESS: MigrationProgress = { step: "", at: 0, to: "", begun: {}, points: [] };

/** More points than a chart has pixels. Above this, every second one is dropped. */
const POINTS_MAX = 1_000;

/** Adds a report of the job. A step without a name of its own belongs to the one before. */
export function advance(
  course: MigrationProgress,
  step: string,
  percent: number | undefined,
  ms: number,
): MigrationProgress {
  const before = step === course.step ? course.points : [];
  if (step === course.step && (percent === undefined || percent === before.at(-1)?.percent)) return course;
  const at = Math.max(
    course.at,
    STEPS.findIndex(([word]) => word.test(step)),
  );
  const kept = before.length < POINTS_MAX ? before : before.filter((_, place) => place % 2 === 0);
  return {
    step,
    at,
    to: /^(?:asking|reserving space on|(?:copying \w+|handing over) to) (\S+)/.exec(step)?.[1] ?? course.to,
    begun: course.step && at > course.at ? { ...course.begun, [at]: ms } : course.begun,
    points: percent === undefined ? kept : [...kept, { ms, percent }],
  };
}

/** How long a step took, or has taken so far; `undefined` if the page did not see its start. */
export function durationOf({ begun }: MigrationProgress, at: number, now: number): number | undefined {
  const next = Object.entries(begun).find(([place]) => Number(place) > at)?.[1];
  return begun[at] === undefined ? undefined : (next ?? now) - begun[at];
}

/** The rate is the average over at least this time and this progress, because jobs report whole percents. */
const [WINDOW_MS, WINDOW_PERCENT] = [5_000, 5];

/** Estimates the rate and the remaining time of a step. There is no estimate without enough progress. */
export function estimate(points: Progress[], now: number): { percentPerS: number; leftMs: number } | undefined {
  const newest = points.at(-1);
  if (!newest) return undefined;
  // A copy that stalls reports nothing, so the time since the last report counts.
  const last = { ms: Math.max(now, newest.ms), percent: newest.percent };
  // Progress falls back when a new pass copies what the guest has written meanwhile.
  const pass = points.slice(
    Math.max(
      0,
      points.findLastIndex((one, at) => at > 0 && one.percent < points[at - 1]!.percent),
    ),
  );
  const first =
    pass.findLast((one) => last.ms - one.ms >= WINDOW_MS && last.percent - one.percent >= WINDOW_PERCENT) ?? pass[0]!;
  const leftMs = timeLeft(first, last);
  return leftMs === undefined
    ? undefined
    : { percentPerS: ((last.percent - first.percent) * 1000) / (last.ms - first.ms), leftMs };
}

/** The remaining time that was shown at a moment. */
export interface Shown {
  ms: number;
  leftMs: number;
}
/** Time in which the shown value covers about two thirds of the way to a new estimate. */
const SMOOTHING_MS = 15_000;

/** Follows the estimate slowly, because the rate changes with each run of empty or compressible pages. */
export function smoothed(before: Shown | undefined, leftMs: number, ms: number): Shown {
  if (!before) return { ms, leftMs };
  const passed = ms - before.ms;
  const expected = Math.max(0, before.leftMs - passed);
  return { ms, leftMs: expected + (leftMs - expected) * (1 - Math.exp(-passed / SMOOTHING_MS)) };
}

/** The remaining time, rounded to what an estimate can tell. */
export function leftInWords(ms: number): string {
  if (ms < 7_500) return "A few seconds left";
  return `About ${ms < 55_000 ? `${Math.round(ms / 10_000) * 10} s` : ms < 90_000 ? "1 min" : span(ms)} left`;
}
