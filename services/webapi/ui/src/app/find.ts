//! Search results: the typed words, in any order, are compared with names and actions.

import type { Action } from "../api/action";
import { moveTo } from "../api/actions";
import type { Glyph } from "../lib/states";

export interface Target {
  name: string;
  beside: string;
  to: string;
  glyph?: Glyph;
  actions: Action[];
  /** Other pages of the object, each with the words that find it. */
  also: { words: string; label: string; to: string; isQuestion?: boolean }[];
  isPage?: boolean;
}
export interface Found {
  group: "Actions" | "Objects" | "Questions" | "Pages";
  name: string;
  label: string;
  beside: string;
  to: string;
  glyph?: Glyph;
  action?: Action;
  /** The node that a system would be moved to. */
  target?: string;
}

const FOUND_MAX = 7;
/** Added to the rank of what is possible with an object of which only the name was typed. */
const UNASKED = 3;

export function find(text: string, targets: Target[]): Found[] {
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  const open: [number, Found][] = [];
  const does: [number, Found][] = [];
  const pages: [number, Found][] = [];
  const questions: [number, Found][] = [];
  for (const target of targets) {
    const name = target.name.toLowerCase();
    const hits = words.filter((word) => name.includes(word));
    const rest = words.filter((word) => !name.includes(word));
    const rank = hits.some((word) => word === name) ? 0 : hits.some((word) => name.startsWith(word)) ? 1 : 2;
    const about = { name: target.name, to: target.to, beside: target.beside };
    if (!rest.length) {
      const found: Found = {
        ...about,
        group: target.isPage ? "Pages" : "Objects",
        label: target.name,
        glyph: target.glyph,
      };
      (target.isPage ? pages : open).push([rank, found]);
    }
    if (!words.length || (!hits.length && rest.length < 1)) continue;
    for (const action of target.actions) {
      if (
        rest.every(
          (word) =>
            action.label.toLowerCase().includes(word) || action.command.split(" ").some((one) => one.startsWith(word)),
        )
      )
        does.push([
          rank + (rest.length ? 0 : UNASKED),
          { ...about, group: "Actions", label: `${action.label}: ${target.name}`, action },
        ]);
    }
    for (const { words, label, to, isQuestion } of target.also)
      if (rest.every((typed) => words.split(" ").some((word) => word.startsWith(typed))))
        (isQuestion ? questions : open).push([
          rank + (rest.length ? 0 : UNASKED),
          { ...about, group: isQuestion ? "Questions" : "Objects", label, to, beside: "" },
        ]);
  }
  const best = (all: [number, Found][], most: number) =>
    all
      .sort((a, b) => a[0] - b[0])
      .slice(0, most)
      .map(([, found]) => found);
  // Who has typed a name alone wants to see it: Enter must not switch it off.
  const isAsked = does.some(([rank]) => rank < UNASKED);
  const [first, then] = isAsked ? [does, open] : [open, does];
  return [
    ...best(first, FOUND_MAX),
    ...best(then, FOUND_MAX),
    ...best(questions, QUESTIONS_MAX),
    ...best(pages, words.length ? 4 : PAGES_MAX),
  ];
}
const PAGES_MAX = 13;
const QUESTIONS_MAX = 3;

/** Pages and questions about the system and the node of a migration. */
export function findRelated({ name, target }: Found, targets: Target[]): Found[] {
  const both = [
    targets.find((one) => one.to === `/systems/${name}`),
    targets.find((one) => one.to === `/nodes/${target}`),
  ].filter((one) => !!one);
  const objects = both.map(
    ({ name, beside, to, glyph }): Found => ({ group: "Objects", name, label: name, beside, to, glyph }),
  );
  const also = both.flatMap(({ name, also }) =>
    also
      .filter((one) => one.isQuestion || one.words === "console")
      .map(
        ({ label, to, isQuestion }): Found => ({
          group: isQuestion ? "Questions" : "Objects",
          name,
          label,
          beside: "",
          to,
        }),
      ),
  );
  return [...objects, ...also];
}

/** Migrations that the words ask for, like `move db-1 n6` in any order; without a node, one to each node. */
export function findMoves(text: string, systems: { name: string; node: string }[], nodes: string[]): Found[] {
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  const verb = words.find((word) => word.length > 2 && ["move", "migrate"].some((one) => one.startsWith(word)));
  if (!verb) return [];
  const to = nodes.filter((node) => words.includes(node.toLowerCase()));
  const rest = words.filter((word) => word !== verb && !to.some((node) => node.toLowerCase() === word));
  if (!rest.length) return [];
  const found = systems.filter(({ name }) => rest.every((word) => name.toLowerCase().includes(word)));
  found.sort((a, b) => Number(rest.includes(b.name.toLowerCase())) - Number(rest.includes(a.name.toLowerCase())));
  const moves = found
    .slice(0, FOUND_MAX)
    .flatMap(({ name, node }) =>
      (to.length ? to : nodes).filter((target) => target !== node).map((target) => ({ name, node, target })),
    );
  return moves.slice(0, FOUND_MAX).map(({ name, node, target }) => ({
    group: "Actions",
    name,
    label: `Move ${name} to ${target}`,
    beside: `on ${node}`,
    to: `/systems/${name}`,
    action: moveTo(name, target),
    target,
  }));
}
