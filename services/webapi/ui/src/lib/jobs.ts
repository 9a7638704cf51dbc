//! Jobs as lists show them: their order, their names, their steps, and the page of their object.

import { type Resource, statusOf } from "../api/resource";
import { upper } from "./format";
import { pageOf } from "./remedies";

/** `Move web-1`, of the verb `system-move`. */
export const jobTitle = (job: Resource<"job">): string => {
  const { verb = "", object_name: name } = statusOf(job);
  const [repository, system] = String(name).split("/");
  if (verb === "backup-create" && system) return `Back up ${system} to ${repository}`;
  if (verb === "replica-sync" && system) return `Replicate ${system} to ${repository}`;
  if (verb === "system-launch") return `Create and start ${name}`;
  if (verb === "stack-up") return `Deploy ${name}`;
  if (verb === "selftest") return "Selftest";
  if (verb === "node-balance") return "Balance the nodes";
  if (verb === "system-disk-move") return `Move a disk of ${name}`;
  if (verb === "backup-restore") return `Restore ${system ?? name}`;
  return `${upper(
    verb
      .replace(/^system-/, "")
      .split("-")
      .reverse()
      .join(" "),
  )} ${name}`;
};

/** The page of the object that a job works on. */
export function objectOf(job: Resource<"job">): { name: string; to: string } {
  const { object_kind: kind, object_name: name = "", verb } = statusOf(job);
  if (verb === "selftest") return { name: "checks", to: "/nodes" };
  return { name, to: kind ? pageOf(kind, name).to : "/events" };
}

export const isRunning = ({ state }: Resource<"job">): boolean => state === "running";
/** `seen`: when the list of jobs was last looked at. */
export const isNewFailure = (job: Resource<"job">, seen: number): boolean =>
  job.state === "failed" && (statusOf(job).ended_ms ?? 0) > seen;

/** Running jobs, then failures that nobody has seen, then the newest. */
export function inOrder(jobs: Resource<"job">[], seen: number): Resource<"job">[] {
  const rank = (job: Resource<"job">) => (isRunning(job) ? 2 : Number(isNewFailure(job, seen)));
  const begun = (job: Resource<"job">): number => statusOf(job).started_ms ?? 0;
  return jobs.filter((job) => job.places[0]).sort((a, b) => rank(b) - rank(a) || begun(b) - begun(a));
}

/** The progress of a job at a moment. */
export interface Progress {
  ms: number;
  percent: number;
}
/** With less progress or time, an estimate would be a guess. */
const [PERCENT_MIN, MEASURED_MIN_MS] = [2, 2_000];

/** Estimates the time until 100 % from two moments of the same step. */
export function timeLeft(first: Progress, last: Progress): number | undefined {
  const [done, took] = [last.percent - first.percent, last.ms - first.ms];
  return done >= PERCENT_MIN && took >= MEASURED_MIN_MS && last.percent < 100
    ? (took / done) * (100 - last.percent)
    : undefined;
}
