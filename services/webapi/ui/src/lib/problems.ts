//! Problems, the worst first: from the reports of the nodes, and from alarms.

import type { Action } from "../api/action";
import * as actions from "../api/actions";
import { type Resource, statusOf } from "../api/resource";
import type { Node, Score, Step } from "../api/schema";
import { listed, Some, span } from "./format";
import { counted, isFull, usageOf } from "./poolUsage";
import { type Glyph, memberStyle, systemStyle } from "./states";

export interface ReportedProblem {
  id: string;
  glyph: Glyph;
  subject: string;
  what: string;
  why: string;
  since?: number;
  to: string;
  remedy?: Action;
}

export function problems(
  systems: Resource<"system">[],
  pools: Resource<"pool">[],
  networks: Resource<"network">[],
  members: Node[],
  silent: ReadonlySet<string>,
): ReportedProblem[] {
  const found: ReportedProblem[] = [];
  for (const system of systems) {
    const { since_ms: since, exit, problem } = statusOf(system);
    const to = `/systems/${system.name}`;
    const { glyph } = systemStyle(system, silent);
    if (problem && glyph !== "down" && glyph !== "unknown")
      found.push({
        id: system.uid,
        glyph: "warn",
        subject: system.name,
        what: "runs with a problem",
        why: problem,
        to,
      });
    if (glyph !== "down") continue;
    const why = system.reason || (exit ? String(exit).replaceAll("_", " ") : "");
    found.push({
      id: system.uid,
      glyph: "down",
      subject: system.name,
      what: "is down but should be running",
      why,
      since,
      to,
      remedy: actions.start(system.name),
    });
  }
  for (const member of members) {
    const { glyph } = memberStyle(member);
    if (glyph !== "down" && glyph !== "unknown") continue;
    const since = member.for_ms ? Date.now() - member.for_ms : undefined;
    const what = glyph === "down" ? "is offline" : "does not respond";
    found.push({
      id: member.uid,
      glyph: glyph === "down" ? "down" : "warn",
      subject: member.name,
      what,
      why: member.liveness?.evidence ?? "",
      since,
      to: `/nodes/${member.name}`,
    });
  }
  for (const resource of [...pools, ...networks]) {
    for (const place of resource.places) {
      if (["ready", "up"].includes(place.state) || silent.has(place.node)) continue;
      const to = resource.kind === "pool" ? `/storage/${resource.name}` : `/network/${resource.name}`;
      found.push({
        id: resource.uid + place.node,
        glyph: "warn",
        subject: resource.name,
        what: `${resource.kind} is ${place.state} on ${place.node}`,
        why: place.reason,
        to,
      });
    }
  }
  for (const pool of pools) {
    for (const place of counted(pool).filter(isFull))
      found.push({
        id: `${pool.uid}full${place.node}`,
        glyph: "warn",
        subject: pool.name,
        what: `pool on ${place.node} is ${Math.round(usageOf(place).used * 100)}% full`,
        why: "",
        to: `/storage/${pool.name}`,
      });
  }
  return found.sort((a, b) => Number(b.glyph === "down") - Number(a.glyph === "down"));
}

/** The summary at the top of the overview. */
export function sentence(found: ReportedProblem[]): string {
  const down = found.filter((one) => one.glyph === "down" && one.to.startsWith("/systems"));
  const nodes = found.filter((one) => one.glyph === "down" && one.to.startsWith("/nodes"));
  const rest = found.length - down.length - nodes.length;
  const parts: string[] = [];
  if (nodes.length) parts.push(`${Some(nodes.length, "node is", "nodes are")} offline.`);
  if (down.length) parts.push(`${Some(down.length, "system is", "systems are")} down but should be running.`);
  if (rest) parts.push(`${Some(rest, "warning")}.`);
  return parts.join(" ") || "Everything that should be running is running.";
}

export const since = (ms: number | undefined): string => (ms ? `for ${span(Date.now() - ms)}` : "");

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

/** The steps that fix all of them. A command that has to be run on several hosts is one step; none are answered if hosts need different ones. */
export function remedyOf(all: { remedies?: Step[] }[]): Step[] {
  const steps = all.flatMap((one) => one.remedies ?? []);
  const hosts = [...new Set(steps.flatMap((step) => step.host ?? []))].sort((a, b) =>
    a.localeCompare(b, "en", { numeric: true }),
  );
  const unique = Object.values(Object.fromEntries(steps.map((step) => [step.command, step])));
  if (hosts.length < 2) return unique;
  const isSame = all.every(
    ({ remedies = [] }) => remedies.length === unique.length && remedies.every((step) => step.host),
  );
  return isSame ? unique.map((step) => ({ ...step, host: listed(hosts) })) : [];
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
