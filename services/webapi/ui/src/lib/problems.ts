//! Groups problems and alarms. Only the monitor judges.

import type { Resource } from "../api/resource";
import type { Score } from "../api/schema";

/** Groups items for which `about` answers the same, in the order of the first of each. */
export function gathered<One>(all: One[], about: (one: One) => unknown): One[][] {
  const found: Record<string, One[]> = {};
  for (const one of all) {
    const key = JSON.stringify(about(one));
    found[key] ??= [];
    found[key].push(one);
  }
  return Object.values(found);
}

/**
 * Whether the problem of an alarm still exists. An alarm ends five minutes after its problem, so that one that comes and goes is a single
 * alarm; until then the monitor's score tells whether it exists.
 */
export function isActive({ spec }: Resource<"alarm">, score: Score | undefined): boolean {
  if (spec.ended_ms) return false;
  const groups = score?.groups.filter((group) => group.rule === spec.rule && group.kind === spec.object_kind);
  // A group lists 20 problems at most.
  return (
    !groups ||
    groups.some(
      ({ count, problems }) =>
        count > problems.length ||
        problems.some((one) => one.name === spec.object && (one.node ?? null) === (spec.at ?? null)),
    )
  );
}

/** Active alarms, grouped by problem: one alarm for each node that has it. */
export const active = (alarms: Resource<"alarm">[], score: Score | undefined): Resource<"alarm">[][] =>
  gathered(
    alarms.filter((one) => isActive(one, score)),
    ({ spec }) => [spec.rule, spec.object, spec.text, spec.acknowledged],
  );
