//! Entries of the log: time, change and user.

import { Link } from "@tanstack/react-router";
import { useMemo } from "react";
import { undo } from "../../api/actions";
import { useLog, useMembers } from "../../api/live";
import { nameOf, useResources } from "../../api/resources";
import type { Event } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Time } from "../../components/basics";
import { useAt } from "../../lib/at";
import { type Change, canUndo, specChanges, type Told, tell } from "../../lib/events";
import { browserSince, upper } from "../../lib/format";

/** Names of what the log names by id: of what is there, and of what the log itself created. */
export function useNames(): (uid: string) => string | undefined {
  const members = useMembers();
  const { entries } = useLog();
  const users = useResources("user", {
    refetchInterval: 60_000,
    enabled: entries.some(
      ({ action }) => action?.type === "account" || (action && "kind" in action && action.kind === "user"),
    ),
  }).resources;
  return useMemo(() => {
    const names = new Map<string, string>();
    for (const { action } of entries) if (action?.type === "create") names.set(action.uid, action.name);
    for (const { uid, name } of [...members, ...users]) names.set(uid, name);
    return (uid) => nameOf(uid) ?? names.get(uid);
  }, [members, users, entries]);
}

export interface Line {
  entry: Event;
  told: Told;
  changes?: Change[];
}

export function useEventLines(choose: (line: Line) => boolean = () => true, most = Infinity): Line[] {
  const { entries } = useLog();
  const names = useNames();
  const changes = useMemo(() => specChanges(entries), [entries]);
  const lines: Line[] = [];
  for (const entry of entries) {
    const line = { entry, told: tell(entry, names, changes.get(entry.index)), changes: changes.get(entry.index) };
    if (choose(line) && lines.push(line) >= most) break;
  }
  return lines;
}

/** The button that undoes an entry, if that is possible. */
export function Undo({ line: { entry, changes } }: { line: Line }) {
  const isPast = useAt() !== undefined;
  const { entries } = useLog();
  return (
    !isPast &&
    entry.action?.type === "update" &&
    canUndo(entry, changes, entries) && <ActionButton action={undo(entry.index, entry.action.kind)} look="s" />
  );
}

export function who({ actor }: Event): string {
  if (!actor) return "the cluster";
  return browserSince(actor.replace(/^key (\S+).*/, "$1")) ? "a browser (sign-in link)" : actor;
}

/** `plain`: all lines are about one object, whose name is said elsewhere. */
export function Lines({
  lines,
  end,
  plain,
}: {
  plain?: boolean;
  lines: Line[];
  end?: (line: Line) => React.ReactNode;
}) {
  return (
    <ol className="story">
      {lines.map(({ entry, told, changes }) => (
        <li key={entry.index}>
          <span className="s3 small">{entry.time_ms ? <Time ms={entry.time_ms} /> : ""}</span>
          <div className="grow">
            <Link to="/events" search={{ at: entry.index }} className="ell" style={{ display: "block" }}>
              {entry.refused && <span className="warn">Refused: </span>}
              {plain ? (
                upper(told.what)
              ) : (
                <>
                  <b>{told.subject}</b> {told.what}
                </>
              )}
            </Link>
            <div className="s3 small ell">
              {who(entry)}
              {entry.refused && <span className="warn"> · {entry.refused}</span>}
            </div>
          </div>
          {end?.({ entry, told, changes })}
        </li>
      ))}
    </ol>
  );
}
