//! The health report: the score, and for each problem its cause, its age, and the button that fixes it.

import { Link } from "@tanstack/react-router";
import { useState } from "react";
import type { Action } from "../../api/action";
import { useApi } from "../../api/client";
import type { Node, Problem, Scope, Score, Step } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Said } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { listed, some, span, upper } from "../../lib/format";
import { gathered, remedyOf } from "../../lib/problems";
import { memberStyle, type StatusStyle } from "../../lib/states";

/** Problems of one sort that are listed; the others are counted. */
const LISTED = 3;

const PAGES: Record<string, (name: string) => string> = {
  system: (name) => `/systems/${name}`,
  node: (name) => `/nodes/${name}`,
  pool: (name) => `/storage/${name}`,
  network: (name) => `/network/${name}`,
  repository: () => "/protection",
};
const pageOf = (kind: string, { name, node }: Problem): string =>
  PAGES[kind]?.(name) ?? (kind === "service" && node ? `/nodes/${node}/services/${name}` : "/events");

export function HealthReport({ score }: { score: Score }) {
  return (
    <section aria-label="Health" className="score">
      <div>
        <span className="points">{score.score}</span>
        <span className="s3 small">of 100 points</span>
      </div>
      <div>
        <h1 className="say">{score.summary}</h1>
        <HealthLines lines={score.groups} />
      </div>
    </section>
  );
}

/** What is wrong, with the remedy of each problem. */
export const HealthLines = ({ lines }: { lines: Score["groups"] }) => (
  <ul className="lines bill">
    {lines.flatMap((line) =>
      gathered(line.problems, (one) => [
        one.remedies?.length ? one.name : "",
        one.text,
        one.remedies?.map((step) => step.command),
      ])
        .slice(0, LISTED)
        .map((same, at, all) => (
          <Row
            key={`${line.rule} ${line.kind} ${same[0]!.uid} ${same[0]!.node}`}
            kind={line.kind}
            same={same}
            isBad={line.severity === "error"}
            points={at ? undefined : line.penalty}
            more={at === LISTED - 1 ? line.count - all.flat().length : 0}
          />
        )),
    )}
  </ul>
);

interface RowProps {
  kind: string;
  /** One problem, on each node that has it; what one thing does to several objects is one, too. */
  same: Problem[];
  isBad: boolean;
  points?: number;
  /** So many others are not listed. */
  more: number;
}

function Row({ kind, same, isBad, points, more }: RowProps) {
  const problem = same[0]!;
  const { text, cause, affected: others } = problem;
  const names = [...new Set(same.map((one) => one.name))];
  const remedy = remedyOf(same);
  const nodes = same
    .flatMap(({ node }) => (node && !names.includes(node) ? [node] : []))
    .filter((node, at, all) => all.indexOf(node) === at)
    .sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  return (
    <li>
      <span className="s2 num cost">{points ? `−${points}` : ""}</span>
      <Glyph shape={isBad ? "down" : "warn"} size={13} title={isBad ? "error" : "warning"} />
      <Link to={pageOf(kind, problem) as "/"} className="grow">
        <b>{listed(names)}</b>
        {nodes.length > 0 && <span className="s2"> on {listed(nodes)}</span>}: <Said text={text} />
        {!!others?.length && (
          <span className="s2">; with it {listed(others.map((one) => some(one.count, one.kind)))}</span>
        )}
        {cause && <small className="s3 small">{cause.text}</small>}
        {more > 0 && <small className="s3 small">and {more} more like this</small>}
      </Link>
      <span className="s3 small optional lasting">{lasting(problem)}</span>
      {remedy.length > 0 && <Remedy steps={remedy} isBad={isBad} />}
    </li>
  );
}

/** The cluster's score; nothing while no monitor judges: what one has said before is none. */
export function useScore(enabled = true): Score | undefined {
  const { data, isError } = useApi("/v1/score", {}, { enabled });
  return isError ? undefined : data;
}

/** The age of a problem, and of its first occurrence if it comes and goes. */
const lasting = ({ since_ms: since, first_ms: first }: Problem): string =>
  `for ${span(Date.now() - since)}${first ? `, on and off for ${span(Date.now() - first)}` : ""}`;

/** What is wrong on a node besides its systems. */
export const isOfNode = ({ uid, name }: { uid: string; name: string }, kind: string, problem: Problem): boolean =>
  problem.uid === uid || (problem.node === name && kind !== "system");
/** How nodes look with what is wrong on them. */
export function useMemberStyle(): (member: Node) => StatusStyle {
  const lines = useScore()?.groups ?? [];
  return (member) => {
    const look = memberStyle(member);
    const isTroubled =
      look.glyph === "runs" && lines.some(({ kind, problems }) => problems.some((one) => isOfNode(member, kind, one)));
    return isTroubled ? { glyph: "warn", word: "Online, with a problem" } : look;
  };
}

interface NotesProps {
  of: (kind: string, problem: Problem) => boolean;
  /** The page is that of the object itself, whose name is said above. */
  own?: boolean;
}

/** What is wrong with some objects, with its cause and what mends it, where they are shown themselves. */
export function Notes({ of, own }: NotesProps) {
  const found = (useScore()?.groups ?? []).flatMap((line) =>
    line.problems.filter((one) => of(line.kind, one)).map((problem) => ({ line, problem })),
  );
  if (!found.length) return null;
  return (
    <ul className="notes">
      {found.slice(0, 5).map(({ line, problem }) => (
        <li
          key={`${line.rule} ${problem.uid} ${problem.node}`}
          className="row"
          data-bad={line.severity === "error" || undefined}
        >
          <Glyph shape={line.severity === "error" ? "down" : "warn"} />
          <span className="grow">
            {own ? (
              <Said text={upper(problem.text)} />
            ) : (
              <>
                <b>{problem.name}</b>: <Said text={problem.text} />
              </>
            )}
            {problem.cause && <small className="s2 small">{problem.cause.text}</small>}
          </span>
          <span className="s2 small optional lasting">{lasting(problem)}</span>
          {!!problem.remedies?.length && <Remedy steps={problem.remedies} isBad={line.severity === "error"} />}
        </li>
      ))}
    </ul>
  );
}

/** What a key needs for a path. */
const scopeOf = (path: string): Scope =>
  path.includes("/undo") || path.startsWith("/v1/replicas/")
    ? "write"
    : /^\/v1\/(systems|backups)\//.test(path)
      ? "operate"
      : "admin";
const VERBS: [RegExp, (found: string[]) => string][] = [
  [/ event undo /, () => "Undo"],
  [/ service (\w+) (\S+)$/, ([, verb, unit]) => `${upper(verb!)} ${unit}`],
  [/ replica sync /, () => "Sync now"],
  [/ backup create /, () => "Back up now"],
  [/ (?:system|node|pool|network) (\w+) /, ([, verb]) => upper(verb!)],
];
/** `Undo, start` for two steps. */
function labelOf(steps: Step[]): string {
  const words = steps.map(({ command }) => {
    for (const [form, say] of VERBS) {
      const found = form.exec(command);
      if (found) return say(found);
    }
    return "Fix";
  });
  return upper([...new Set(words)].join(", ").toLowerCase());
}

/** All steps at one press; what only a person can type is copied. */
export function Remedy({ steps, isBad }: { steps: Step[]; isBad?: boolean }) {
  const [isCopied, setCopied] = useState(false);
  const command = steps.map((step) => step.command).join(" && ");
  if (steps.every((step) => step.post)) {
    const action = steps.reduceRight<Action | undefined>(
      (next, step) => ({
        label: labelOf(steps),
        command,
        method: "POST",
        path: step.post!,
        scope: scopeOf(step.post!),
        isJob: true,
        next,
      }),
      undefined,
    )!;
    return <ActionButton action={action} look={isBad ? "s pri" : "s"} />;
  }
  const host = steps.find((step) => step.host)?.host;
  return (
    <button
      type="button"
      className="btn s"
      title={host ? `Run as root on ${host}: ${command}` : command}
      onClick={() => void navigator.clipboard?.writeText(command).then(() => setCopied(true))}
    >
      {isCopied ? "Copied" : host ? `Copy for ${host}` : "Copy command"}
    </button>
  );
}
