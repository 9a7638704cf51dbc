//! The health report: the score, and for each problem its cause, its age, and its remedies.

import { Link } from "@tanstack/react-router";
import { useApi } from "../../api/client";
import { useReadsCluster } from "../../api/live";
import { useResources } from "../../api/resources";
import type { Node, Problem, Score } from "../../api/schema";
import { Said } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Remedies } from "../../components/Remedies";
import { listed, some, span, upper } from "../../lib/format";
import { gathered } from "../../lib/problems";
import { pageOf, remediesOf } from "../../lib/remedies";
import { memberStyle, type StatusStyle } from "../../lib/states";

/** Problems of one sort that are listed; the others are counted. */
const LISTED = 3;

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
        one.title,
        one.evidence,
        one.remedies?.map((remedy) => remedy.command),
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
  const { title, affected: others } = problem;
  const names = [...new Set(same.map((one) => one.name))];
  const nodes = same
    .flatMap(({ node }) => (node && !names.includes(node) ? [node] : []))
    .filter((node, at, all) => all.indexOf(node) === at)
    .sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  return (
    <li>
      <span className="s2 num cost">{points ? `−${points}` : ""}</span>
      <Glyph shape={isBad ? "down" : "warn"} size={13} title={isBad ? "error" : "warning"} />
      <Link {...(pageOf(kind, problem.name, problem.node) as { to: "/" })} className="grow">
        <b>{listed(names)}</b>
        {nodes.length > 0 && <span className="s2"> on {listed(nodes)}</span>}: <Said text={title} />
        {!!others?.length && (
          <span className="s2">; with it {listed(others.map((one) => some(one.count, one.kind)))}</span>
        )}
        <Evidence problem={problem} />
        {more > 0 && <small className="s3 small">and {more} more like this</small>}
      </Link>
      <span className="s3 small optional lasting">{lasting(problem)}</span>
      <Remedies remedies={remediesOf(same)} isUrgent={isBad} />
    </li>
  );
}

const Evidence = ({ problem: { evidence = [], cause } }: { problem: Problem }) =>
  [upper(evidence.join("; ")), cause?.text].map(
    (text) =>
      text && (
        <small key={text} className="s2 small wrapped">
          <Said text={text} />
        </small>
      ),
  );

/** The cluster's score; nothing while no monitor judges: what one has said before is none. */
export function useScore(enabled = true): Score | undefined {
  const { data, isError } = useApi("/v1/score", {}, { enabled: useReadsCluster() && enabled });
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
  const drained = useResources("node").resources.filter(({ spec }) => spec.maintenance?.action === "drain");
  return (member) => {
    const look = memberStyle(member);
    if (look.glyph === "runs" && drained.some(({ uid }) => uid === member.uid))
      return { glyph: "parked", word: "Drained" };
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
              <Said text={upper(problem.title)} />
            ) : (
              <>
                <b>{problem.name}</b>: <Said text={problem.title} />
              </>
            )}
            <Evidence problem={problem} />
          </span>
          <span className="s2 small optional lasting">{lasting(problem)}</span>
          <Remedies remedies={remediesOf([problem])} isUrgent={line.severity === "error"} />
        </li>
      ))}
    </ul>
  );
}
