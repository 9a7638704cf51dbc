//! Explains the placement of a system, from the ranking of the nodes that the server answers.

import type { RankedNode } from "../../api/schema";
import { some } from "../../lib/format";
import { gathered } from "../../lib/problems";

export interface PlacementRow {
  nodes: string[];
  role: "current node" | "best choice now" | "second choice" | "also possible" | "not possible";
  text: string;
}

/** Reasons that are listed for nodes that do not fit. */
const REASONS_MAX = 3;

/** Splits the text about a node into the reason for its rank and its usage. */
function partsOf({ fits, reason: text }: RankedNode): { reason?: string; usage: string } {
  const cut = fits ? text.indexOf("; ") : -1;
  return cut < 0 ? { usage: text } : { reason: text.slice(0, cut), usage: text.slice(cut + 2) };
}

/** One sentence on how the current node ranks now, and why. `nodes`: the best first. */
export function verdict(current: string, nodes: RankedNode[]): string {
  const here = nodes.find((one) => one.name === current);
  if (!here) return `${current} is not a member of the cluster.`;
  if (!here.fits) return `${current} would not be chosen now.`;
  return `${current} ${partsOf(here).reason ?? (here === nodes[0] ? "ranks first" : `ranks behind ${nodes[0]!.name}`)}.`;
}

/** The current node, the best other one, the remaining ones that fit, and those that do not, by reason. */
export function placementRows(current: string, nodes: RankedNode[]): PlacementRow[] {
  const here = nodes.find((one) => one.name === current);
  const others = nodes.filter((one) => one !== here);
  const [second, ...rest] = others.filter((one) => one.fits);
  const reasons = gathered(
    others.filter((one) => !one.fits),
    (one) => one.reason,
  ).sort((a, b) => b.length - a.length);
  const unlisted = reasons.slice(REASONS_MAX);
  const row = (alike: RankedNode[], role: PlacementRow["role"], text: string): PlacementRow[] =>
    alike.length ? [{ nodes: alike.map((one) => one.name), role, text }] : [];
  return [
    ...(here ? row([here], "current node", partsOf(here).usage) : []),
    ...(second ? row([second], second === nodes[0] ? "best choice now" : "second choice", partsOf(second).usage) : []),
    ...row(rest, "also possible", rest.length === 1 ? partsOf(rest[0]!).usage : `they rank behind ${second?.name}`),
    ...reasons.slice(0, REASONS_MAX).flatMap((alike) => row(alike, "not possible", alike[0]!.reason)),
    ...row(unlisted.flat(), "not possible", some(unlisted.length, "other reason")),
  ];
}

/** A browser has a key that nobody knows by its name. */
export const reasonOf = (reason: string): string =>
  reason.replace(
    /^(?:requested by key web-\d{13}(?:@\S+)?|key web-\d{13}(?:@\S+)? asked for it)$/,
    "requested in a browser",
  );
