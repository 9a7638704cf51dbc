//! The overview while the failure of a node is simulated: the effects on its systems and on the quorum.

import { useQuery } from "@tanstack/react-query";
import { Link, useNavigate, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect, useRef, useState } from "react";
import { useHeard, useMembers, useQuorum } from "../../api/live";
import { inWords } from "../../api/problem";
import type { Outcome } from "../../api/schema";
import type { Search } from "../../app/router";
import { isInDialog, isTyping } from "../../components/ActionButton";
import { Head, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { downOf, outcomeOf, votersWithout } from "../../lib/failure";
import { listed, some, upper } from "../../lib/format";
import { simulate, spread } from "../systems";

const AGAIN_MS = 60_000;
const REASONS_MAX = 5;
const NAMED_MAX = 6;

export interface Failure {
  outcomes: Outcome[] | undefined;
  error: unknown;
  /** The node whose failure is shown. */
  lost: string | undefined;
  outcome: Outcome | undefined;
  choose: (node: string | undefined) => void;
  /** The pointer is over a node, or over none. */
  point: (node: string | undefined) => void;
}

/** The simulation: a node is chosen by its row or its number, or by pointing at it while `X` is held. */
export function useFailure(enabled: boolean): Failure {
  const members = useMembers();
  const isOn = enabled && members.length > 1;
  const { lose } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const [preview, setPreview] = useState<string>();
  const under = useRef<string>(undefined);
  const isHeld = useRef(false);
  const { data: outcomes, error } = useQuery({
    queryKey: ["what-if", "lose any"],
    queryFn: () => simulate("lose any"),
    enabled: isOn,
    refetchInterval: AGAIN_MS,
    retry: false,
  });
  const choose = useCallback(
    (node: string | undefined) =>
      void navigate({ to: ".", search: (now: Search) => ({ ...now, lose: node }), replace: true }),
    [navigate],
  );
  const point = useCallback((node: string | undefined) => {
    under.current = node;
    if (isHeld.current && node) setPreview(node);
  }, []);
  const names = members.map((one) => one.name).join();
  useEffect(() => {
    if (!isOn) return;
    const down = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey || event.altKey || event.repeat || isTyping(event) || isInDialog(event))
        return;
      const numbered = /^[1-9]$/.test(event.key) ? names.split(",")[Number(event.key) - 1] : undefined;
      if (event.key === "x") {
        isHeld.current = true;
        setPreview(under.current);
      } else if (numbered) choose(numbered === lose ? undefined : numbered);
      else if (event.key === "Escape" && lose) choose(undefined);
      else return;
      event.preventDefault();
    };
    const release = () => {
      isHeld.current = false;
      setPreview(undefined);
    };
    const up = (event: KeyboardEvent) => event.key === "x" && release();
    addEventListener("keydown", down);
    addEventListener("keyup", up);
    addEventListener("blur", release);
    return () => {
      removeEventListener("keydown", down);
      removeEventListener("keyup", up);
      removeEventListener("blur", release);
    };
  }, [isOn, names, lose, choose]);
  const lost = isOn ? (preview ?? lose) : undefined;
  return { outcomes, error, lost, outcome: lost ? outcomeOf(outcomes, lost) : undefined, choose, point };
}

/** In place of the health report. */
export function FailureReport({ failure: { outcomes, error, lost = "", outcome, choose } }: { failure: Failure }) {
  const quorum = useQuorum();
  const heard = useHeard();
  const voters = quorum && votersWithout(quorum, heard, lost);
  if (!outcomes)
    return (
      <section>
        <h1 className="hidden">If {lost} fails</h1>
        {error ? <p className="warn">The simulation failed: {inWords(error)}</p> : <Waiting rows={4} />}
      </section>
    );
  const migrations = outcome?.migrations ?? [];
  const down = outcome ? downOf(outcome) : 0;
  return (
    <section aria-label={`If ${lost} fails`} className="score">
      <div>
        <span className="points">{down}</span>
        <span className="s3 small">{down === 1 ? "system stays" : "systems stay"} down</span>
      </div>
      <div>
        <div className="row">
          <h1 className="say grow">
            If {lost} fails,{" "}
            {migrations.length
              ? `${some(migrations.length, "system restarts", "systems restart")} elsewhere${down ? `, and ${some(down, "stays", "stay")} down` : ""}`
              : down
                ? "none of its systems restarts elsewhere"
                : "no running system is affected"}
            .
          </h1>
          <button type="button" className="btn s" onClick={() => choose(undefined)}>
            Back <kbd className="optional">Esc</kbd>
          </button>
        </div>
        <ul className="lines bill">
          {migrations.length > 0 && (
            <li>
              <Glyph shape="moving" size={13} />
              <span className="grow">
                <b>
                  {listed(
                    migrations.map((one) => one.system),
                    NAMED_MAX,
                  )}
                </b>{" "}
                <span className="s2">
                  {migrations.length === 1 ? "restarts" : "restart"}
                  {migrations.every((one) => one.to === migrations[0]!.to)
                    ? ` on ${migrations[0]!.to}`
                    : `: ${spread(migrations)}`}
                </span>
              </span>
            </li>
          )}
          {outcome?.unmovable.slice(0, REASONS_MAX).map(({ systems, reason }) => (
            <li key={reason}>
              <Glyph shape="down" size={13} title="stays down" />
              <span className="grow">
                <b>{listed(systems, NAMED_MAX)}</b>{" "}
                <span className="s2">
                  {systems.length === 1 ? "stays" : "stay"} down: {reason}
                </span>
              </span>
            </li>
          ))}
          {voters && (
            <li>
              <Glyph shape={voters.isEnough ? "runs" : "warn"} size={13} />
              <span className="grow">
                <b>
                  {voters.left} of {voters.all} voters
                </b>{" "}
                <span className="s2">
                  {voters.isEnough
                    ? "remain, which is a majority."
                    : "remain: no quorum. Nothing can be changed, and no system restarts elsewhere until the node is back."}
                </span>
              </span>
            </li>
          )}
        </ul>
      </div>
    </section>
  );
}

/** A line for each node, in the right column. */
export function FailureList({ failure: { outcomes, error, lost, choose } }: { failure: Failure }) {
  const [members, quorum, heard] = [useMembers(), useQuorum(), useHeard()];
  if (members.length < 2) return null;
  return (
    <section className="sec">
      <Head
        title="If a node fails"
        more={
          <Link to="/nodes" search={{ show: "lose any" }}>
            other scenarios
          </Link>
        }
      />
      {error && !outcomes ? <p className="s2">{upper(inWords(error))}</p> : !outcomes && <Waiting rows={2} />}
      <ul className="lines failures">
        {outcomes &&
          members.map(({ name, uid }, at) => {
            const outcome = outcomeOf(outcomes, name);
            const down = outcome ? downOf(outcome) : 0;
            const voters = quorum && votersWithout(quorum, heard, name);
            return (
              <li key={uid}>
                <button
                  type="button"
                  aria-pressed={lost === name}
                  onClick={() => choose(lost === name ? undefined : name)}
                >
                  {at < 9 && <kbd className="optional">{at + 1}</kbd>}
                  <b className="ell">{name}</b>
                  {voters && !voters.isEnough ? (
                    <span className="warn">the quorum would be lost</span>
                  ) : (
                    <span className="s2">{outcome?.migrations.length ?? 0} would restart</span>
                  )}
                  <span className={down && lost === name ? "bad end" : "s3 end"}>{down || 0} down</span>
                </button>
              </li>
            );
          })}
      </ul>
      <p className="s3 small optional">
        Hold <kbd>X</kbd> and point at a node, or press its number. This changes nothing.
      </p>
    </section>
  );
}
