//! Backups of systems: which systems lack one, and on which days there is one.

import { nodeOf, placeOn, type Resource } from "../../api/resource";
import type { Problem, Score } from "../../api/schema";
import { hasVolumes } from "../../lib/states";

const DAY_MS = 86_400_000;
/** Days that pages show. */
export const DAYS = 30;

/** Problems that leave a system without a recent backup. */
const EXPOSED = ["late", "unprotected"];
/** Problems with backups. */
const RULES = [
  ...EXPOSED,
  "backup-failed",
  "partial",
  "damaged",
  "test-failed",
  "untested",
  "kit",
  "same-host",
  "superseded",
  "omitted",
  "replica",
];

export const backupLines = (score: Score | undefined): Score["groups"] =>
  (score?.groups ?? []).filter((line) => RULES.includes(line.rule));
/** Problems with backups that are not listed with the systems. */
export const otherLines = (score: Score | undefined): Score["groups"] =>
  backupLines(score).filter((line) => !EXPOSED.includes(line.rule));
/** The systems that a rule names. */
export const namedBy = (score: Score | undefined, rule: string): string[] =>
  backupLines(score)
    .filter((line) => line.rule === rule)
    .flatMap((line) => line.problems.map((one) => one.name));
/** Number of systems without a recent backup or replica, according to the health report. */
export function exposedOf(score: Score | undefined): number {
  const lines = backupLines(score).filter((line) => [...EXPOSED, "replica"].includes(line.rule));
  const names = lines.flatMap((line) => line.problems.map((one) => one.name));
  return lines.reduce((sum, line) => sum + line.count, 0) - (names.length - new Set(names).size);
}

/** The backups of a system in a repository. */
export interface Copies {
  repository: string;
  system: string;
  /** The other cluster that has made them; absent: this cluster. */
  from?: string;
  /** The name of the system in the backups, if they are listed under its id. */
  formerName?: string;
  count: number;
  /** Time of the newest one. */
  taken?: number;
  /** Whether there is one, for each of the last days. */
  days: boolean[];
  stored: number;
  /** Why the last attempt failed. */
  reason: string;
}

/** Whether the backups are those of a system. The others have names like `nas/share/media`. */
export const isOfSystem = (backup: Resource<"backup">): boolean => backup.name.split("/").length === 2;

/** After a migration, two nodes can report the backups of a system: the one with the later backup counts. */
export function copiesOf(backup: Resource<"backup">, now = Date.now()): Copies {
  const place = [...backup.places].sort(
    (a, b) => (b.status.sequence ?? 0) - (a.status.sequence ?? 0) || b.heard - a.heard,
  )[0];
  const {
    repository = "",
    system = "",
    from,
    former_name: formerName,
    backups: count = 0,
    taken_ms: taken,
    stored_bytes: stored = 0,
    reason = "",
  } = place?.status ?? {};
  const { days = "" } = place?.stats ?? {};
  const optional = { from: from ?? undefined, formerName: formerName ?? undefined, taken: taken ?? undefined };
  return { repository, system, ...optional, count, days: daysUntil(days, taken ?? 0, now), stored, reason };
}

/** `days` ends with the day of the newest backup: moves it to today. */
export function daysUntil(days: string, taken: number, now: number): boolean[] {
  const passed = Math.max(0, Math.floor(now / DAY_MS) - Math.floor(taken / DAY_MS));
  const all = [...days].map((day) => day === "#");
  return [...Array<boolean>(DAYS).fill(false), ...all, ...Array<boolean>(Math.min(passed, DAYS)).fill(false)].slice(
    -DAYS,
  );
}

export interface Protected {
  name: string;
  /** Absent: it was deleted, and its backups are still there. */
  system?: Resource<"system">;
  copies: Copies[];
  /** It needs attention. */
  isExposed: boolean;
  /** Why its backups fail; empty: no failure is known. */
  failure: string;
  /** No schedule backs it up, although others are backed up. */
  isUnscheduled: boolean;
}

/** The backups of a system in one repository, existing or scheduled. */
export interface Destination {
  repository: string;
  /** The schedule that runs next. */
  schedule?: Resource<"schedule">;
  copies?: Copies;
  /** Why backups to it fail; empty: no failure is known. */
  failure: string;
}

/** Lists the repositories that have backups of a system, or should get some. `schedules` and `copies`: those of the system. */
export function destinationsOf(
  system: Resource<"system">,
  schedules: Resource<"schedule">[],
  copies: Copies[],
  repositories: Resource<"repository">[],
): Destination[] {
  const names = new Set<string>([
    ...schedules.flatMap(({ spec }) => spec.backup ?? []),
    ...copies.filter((one) => one.count || one.reason).map((one) => one.repository),
  ]);
  return [...names].map((repository) => {
    const found = repositories.find((one) => one.name === repository);
    const isBroken = found && (placeOn(found, nodeOf(system)) ?? found).reason;
    const own = copies.find((one) => one.repository === repository);
    return {
      repository,
      schedule: schedules.find(({ spec }) => spec.backup === repository),
      copies: own,
      failure: isBroken ? `repository ${repository} is not usable.` : (own?.reason ?? ""),
    };
  });
}

/** The first failure that affects a schedule or stored backups. A single attempt by hand does not count. */
export const failureOf = (all: Destination[]): string =>
  all.find((one) => one.failure && (one.schedule || one.copies?.count))?.failure ?? "";

/** Problems that the page sees at once. The health report names them only after a delay. */
export interface Checks {
  failure?: (system: Resource<"system">, copies: Copies[]) => string;
  isUnscheduled?: (system: Resource<"system">) => boolean;
  /** Systems whose last transfer to a replica failed. */
  unreplicated?: string[];
}

/** All systems with disks or backups, those that need attention first. */
export function protectedSystems(
  systems: Resource<"system">[],
  copies: Copies[],
  score: Score | undefined,
  checks: Checks = {},
): Protected[] {
  const lines = backupLines(score).filter((line) => EXPOSED.includes(line.rule));
  const exposed = new Set(
    lines
      .flatMap((line) => line.problems.map((problem) => problem.name))
      .concat(namedBy(score, "replica"), checks.unreplicated ?? []),
  );
  const known = new Set(systems.map((system) => system.name));
  const of = new Map<string, Copies[]>();
  // Until the repository is read again, another cluster can seem to have the name of a new system.
  for (const one of copies.filter((one) => !one.from || !known.has(one.system)))
    of.set(one.system, [...(of.get(one.system) ?? []), one]);
  const own = systems.filter((system) => hasVolumes(system) || of.has(system.name) || exposed.has(system.name));
  const rows = own.map((system): Protected => {
    const copies = of.get(system.name) ?? [];
    const failure = checks.failure?.(system, copies) ?? "";
    const isUnscheduled = !!checks.isUnscheduled?.(system);
    return {
      name: system.name,
      system,
      copies,
      failure,
      isUnscheduled,
      isExposed: !!failure || isUnscheduled || exposed.has(system.name),
    };
  });
  const gone = [...of]
    .filter(([name]) => !known.has(name))
    .map(([name, copies]): Protected => ({ name, copies, isExposed: false, failure: "", isUnscheduled: false }));
  return [...rows.filter((one) => one.isExposed), ...rows.filter((one) => !one.isExposed), ...gone];
}

/** Systems that lack a recent backup for the same cause. */
export interface Cause {
  kind: (typeof KINDS)[number];
  /** Why backups fail; empty: no failure is known. */
  reason: string;
  rows: Protected[];
  problems: Problem[];
}
/** The most urgent first. */
const KINDS = ["late", "unscheduled", "replica"] as const;

export function causesOf(rows: Protected[], score: Score | undefined): Cause[] {
  const lines = backupLines(score).filter((line) => EXPOSED.includes(line.rule));
  const found = new Map(
    lines.flatMap(({ rule, problems }) => problems.map((problem) => [problem.name, { rule, problem }] as const)),
  );
  const causes = new Map<string, Cause>();
  for (const row of rows.filter((one) => one.isExposed)) {
    const { rule, problem } = found.get(row.name) ?? {};
    const kind = row.failure || rule === "late" ? "late" : rule || row.isUnscheduled ? "unscheduled" : "replica";
    const reason = row.failure;
    const cause = causes.get(kind + reason) ?? { kind, reason, rows: [], problems: [] };
    cause.rows.push(row);
    if (problem && (rule === "late") === (kind === "late")) cause.problems.push(problem);
    causes.set(kind + reason, cause);
  }
  return [...causes.values()].sort((a, b) => KINDS.indexOf(a.kind) - KINDS.indexOf(b.kind));
}

/** Adds systems to the filter of a schedule; `undefined` if the filter is not a list of names. */
export const widened = (filter: string, names: string[]): string | undefined =>
  /[ =<>]/.test(filter) ? undefined : [filter, ...names].join(",");

export const newest = (copies: Copies[]): Copies | undefined =>
  [...copies].sort((a, b) => (b.taken ?? 0) - (a.taken ?? 0))[0];

/** The beginning of a backup's id, for `acpctl backup restore --at`. Unlike its time, it is unique and needs no clock. */
export const shortId = (id: string): string => id.slice(0, 16);

/** The nodes that can restore from a repository now. */
export const restoreTargets = (
  members: string[],
  silent: ReadonlySet<string>,
  repository: Resource<"repository"> | undefined,
): string[] => members.filter((name) => !silent.has(name) && (repository?.spec.nodes?.includes(name) ?? true));
