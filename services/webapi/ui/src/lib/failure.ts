//! What would happen if a node failed, as `acpctl what-if` simulates it.

import type { Outcome, QuorumStatus } from "../api/schema";
import type { Glyph } from "./states";

export const outcomeOf = (outcomes: Outcome[] | undefined, node: string): Outcome | undefined =>
  outcomes?.find((one) => one.change === `lose ${node}`);
export const downOf = ({ unmovable }: Outcome): number =>
  unmovable.reduce((sum, { systems }) => sum + systems.length, 0);

/** How systems are drawn on a node while another one fails: those that restart there, too. */
export function fates(
  { migrations, unmovable }: Outcome,
  lost: string,
): { comes: (node: string) => ReadonlySet<string>; glyphOn: (node: string, system: string) => Glyph | undefined } {
  const down = new Set(unmovable.flatMap(({ systems }) => systems));
  const gone = new Set(migrations.map(({ system }) => system));
  const byTarget = new Map<string, Set<string>>();
  for (const { system, to } of migrations) byTarget.set(to, (byTarget.get(to) ?? new Set()).add(system));
  const comes = (node: string): ReadonlySet<string> => byTarget.get(node) ?? new Set();
  return {
    comes,
    glyphOn: (node, system) =>
      node === lost
        ? down.has(system)
          ? "down"
          : gone.has(system)
            ? "unknown"
            : undefined
        : comes(node).has(system)
          ? "busy"
          : undefined,
  };
}

/** Voters that are left without a node, and whether they are a majority; `undefined`: it is no voter. */
export function votersWithout(
  { voters }: QuorumStatus,
  heard: boolean[],
  node: string,
): { left: number; all: number; isEnough: boolean } | undefined {
  if (!voters.some((one) => one.name === node)) return undefined;
  const left = voters.filter((one, at) => one.name !== node && heard[at]).length;
  return { left, all: voters.length, isEnough: left * 2 > voters.length };
}
