//! Schedules: the systems that they select, and the time of their next run.

import type { Resource } from "../../api/resource";
import type { Spec } from "../../api/schema";
import { matches, parse } from "../../lib/filter";
import { fieldsOf } from "../../lib/systemFields";

const DAY_S = 86_400;
const EVERY: Record<string, number> = {
  "every minute": 60,
  "every 5 min": 300,
  "every 15 min": 900,
  "every hour": 3_600,
  "every 6 hours": 21_600,
  "every day": DAY_S,
  "every week": 604_800,
};
const UNITS: [seconds: number, name: string][] = [
  [DAY_S, "days"],
  [3_600, "hours"],
  [60, "min"],
  [1, "s"],
];

export function often(seconds: number): string {
  const [unit, name] = UNITS.find(([unit]) => seconds % unit === 0)!;
  return Object.keys(EVERY).find((words) => EVERY[words] === seconds) ?? `every ${seconds / unit} ${name}`;
}
/** For a schedule that runs once a day or less often, people look for the time of the day. */
export const rhythm = ({ every_s: every, at, time_zone: zone }: Spec<"schedule">): string =>
  every % DAY_S === 0 && at ? `${often(every)} at ${at} ${zone ?? "UTC"}` : often(every);

/** `daily=7,weekly=4` in words. */
export const retention = (keep: string): string =>
  keep
    .split(",")
    .map((part) => part.split("=").reverse().join(" "))
    .join(", ");

/** How far the clocks of a time zone are ahead of UTC; 0 if the browser does not know it. */
function offsetMs(timeZone: string, time: number): number {
  if (timeZone === "UTC") return 0;
  try {
    const text = new Date(time).toLocaleString("en", { timeZone, timeZoneName: "longOffset" });
    const [, sign = "+", hours = 0, minutes = 0] = /GMT([+-])(\d\d):(\d\d)/.exec(text) ?? [];
    return Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000;
  } catch {
    return 0;
  }
}

/** The start of the next period, computed as in `crates/core/system/src/schedule.rs`. */
export function nextRun(
  { every_s: seconds, at = "00:00", time_zone: zone }: Pick<Spec<"schedule">, "every_s" | "at" | "time_zone">,
  now: number,
): number {
  const [hours = 0, minutes = 0] = at.split(":").map(Number);
  const every = seconds * 1000;
  return now - ((now + offsetMs(zone ?? "UTC", now) + (DAY_S - hours * 3_600 - minutes * 60) * 1000) % every) + every;
}

const NO_NODES: ReadonlySet<string> = new Set();

/** Returns a function that lists the schedules that back up a system, the next one first. */
export function backupSchedules(
  schedules: Resource<"schedule">[],
  now = Date.now(),
): (system: Resource<"system">) => Resource<"schedule">[] {
  const all = schedules.filter(({ spec }) => spec.backup).sort((a, b) => nextRun(a.spec, now) - nextRun(b.spec, now));
  const filters = all.map(({ spec }) => selector(spec.systems));
  return (system) => all.filter((_, at) => filters[at]!(system));
}

/** Returns the test for the filter of a schedule. The server compares a bare word with the whole name. */
export function selector(filter: string): (system: Resource<"system">) => boolean {
  const conditions = parse(filter).map((condition) => ({ ...condition, parts: undefined }));
  return (system) => matches(conditions, fieldsOf(system, NO_NODES));
}

/** Names the systems that a schedule gains and loses with another filter. */
export function selectionChange(
  systems: Resource<"system">[],
  before: string,
  after: string,
): { added: string[]; removed: string[] } {
  const [was, is] = [selector(before), selector(after)];
  const names = (test: (system: Resource<"system">) => boolean) => systems.filter(test).map((one) => one.name);
  return { added: names((one) => is(one) && !was(one)), removed: names((one) => was(one) && !is(one)) };
}
