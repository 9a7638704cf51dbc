//! The log, and with `?at=` the differences between then and now, with Restore.

import { useNavigate, useSearch } from "@tanstack/react-router";
import { Fragment, useCallback, useEffect, useRef, useState } from "react";
import { get } from "../../api/client";
import { readOlder, useLog } from "../../api/live";
import { inWords } from "../../api/problem";
import { isTenant } from "../../api/rights";
import type { Event } from "../../api/schema";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { Waiting } from "../../components/basics";
import { ErrorBoundary, onDemand } from "../../components/ErrorBoundary";
import { useAt } from "../../lib/at";
import { isInternal, objectsOf } from "../../lib/events";
import { count, moment } from "../../lib/format";
import { useIsPhone } from "../../lib/hooks";
import { EventCells, Undo, useEvents, who } from "./EventLines";
import { Timeline } from "./Timeline";
import { UndoChanges } from "./UndoChanges";

/** Entries that are drawn at once; more come when one asks for them. */
const DRAWN = 200;
/** Entries after the moment that is shown. */
const LATER = 3;
const Differences = onDemand(() => import("./ThenAndNow"));

function chosen({ of, by }: Search, entry: Event): boolean {
  const isOwnAccount = entry.action?.type === "account" && entry.object?.name === by;
  if (by && !who(entry).includes(by) && !isOwnAccount) return false;
  if (!of) return true;
  const [kind, name] = of.includes("/") ? of.split("/") : [undefined, of];
  return objectsOf(entry).some((object) => object.name === name && (!kind || object.kind === kind));
}

export function EventsPage() {
  const search = useSearch({ strict: false }) as Search;
  const at = useAt();
  const { complete, entries } = useLog();
  const isFiltered = !!(search.of || search.by);
  const [most, setMost] = useState(DRAWN);
  const wanted = useEvents(
    (line) => chosen(search, line) && (isFiltered || !isInternal(line)),
    at === undefined ? most : Infinity,
  );
  const all = at === undefined ? wanted : wanted.slice(0, wanted.findIndex((line) => line.index <= at) + most);
  const newest = all[0]?.index ?? 0;
  // The list stands still while it is read: what comes meanwhile is counted above it.
  const [top, setTop] = useState(0);
  const box = useRef<HTMLOListElement>(null);
  const isRead = useCallback(() => (box.current?.closest(".page")?.scrollTop ?? 0) > 40, []);
  useEffect(() => {
    if (newest > top && !isRead()) setTop(newest);
  }, [newest, top, isRead]);
  const fresh = all.filter((line) => line.index > top).length;
  // In the past, the list begins a little after the moment that is shown.
  const [later, setLater] = useState(LATER);
  const moment =
    at === undefined
      ? 0
      : Math.max(
          0,
          all.findIndex((line) => line.index <= at),
        );
  const begins = at === undefined ? (isRead() ? fresh : 0) : Math.max(0, moment - later);
  const lines = all.slice(begins);
  const oldest = entries.at(-1);
  return (
    <Page title="Events">
      <div className={at === undefined ? "columns events alone" : "columns events"}>
        <section>
          {at === undefined && (
            <h1 className="say">{complete && !lines.length && !isFiltered ? "No events yet" : "Events"}</h1>
          )}
          {useIsPhone() && <Timeline />}
          <Filter search={search} />
          {!complete && <Waiting rows={10} />}
          {isRead() && fresh > 0 && (
            <button
              type="button"
              className="btn s fresh"
              onClick={() => {
                setTop(newest);
                box.current?.closest(".page")?.scrollTo({ top: 0 });
              }}
            >
              {fresh} new
            </button>
          )}
          {at !== undefined && begins > 0 && (
            <button type="button" className="btn s" onClick={() => setLater(later + DRAWN)}>
              {begins} later
            </button>
          )}
          <ol className="story long" ref={box}>
            {lines.map((line, index) => (
              <Fragment key={line.index}>
                {at !== undefined && line.index <= at && (lines[index - 1]?.index ?? Infinity) > at && (
                  <Moment entry={line} />
                )}
                <li data-now={line.index === at || undefined}>
                  <EventCells event={line} search={search} />
                  <Undo event={line} />
                  <span className="s3 small num index">{count(line.index)}</span>
                </li>
              </Fragment>
            ))}
          </ol>
          {complete && !lines.length && isFiltered && (
            <p className="nothing">No matches in the {count(entries.length)} entries that were loaded.</p>
          )}
          {oldest && oldest.index > 1 ? (
            <button
              type="button"
              className="btn"
              onClick={() => {
                setMost(most + DRAWN);
                void readOlder();
              }}
            >
              Older
            </button>
          ) : (
            complete &&
            most <= lines.length && (
              <button type="button" className="btn" onClick={() => setMost(most + DRAWN)}>
                Older
              </button>
            )
          )}
        </section>
        {at !== undefined && (
          <ErrorBoundary part="The differences">
            <Differences at={at} fallback={<h1 className="hidden">Differences</h1>} />
          </ErrorBoundary>
        )}
      </div>
    </Page>
  );
}

function Filter({ search }: { search: Search }) {
  const navigate = useNavigate();
  const set = (change: Partial<Search>) =>
    void navigate({ to: ".", search: (now: Search) => ({ ...now, ...change }), replace: true });
  return (
    <div className="row pickers">
      <label className="s3 small">
        Object{" "}
        <input
          value={search.of ?? ""}
          onChange={(event) => set({ of: event.target.value || undefined })}
          placeholder="system/web"
          spellCheck={false}
        />
      </label>
      <label className="s3 small">
        User{" "}
        <input
          value={search.by ?? ""}
          onChange={(event) => set({ by: event.target.value || undefined })}
          placeholder="root"
          spellCheck={false}
        />
      </label>
      <UndoChanges by={search.by} label="Undo the changes of…" />
      {!isTenant() && <Verify />}
    </div>
  );
}

/** Checks the hashes of the log, which tell whether an entry was changed later. */
function Verify() {
  const [said, setSaid] = useState("");
  const verify = async () => {
    setSaid("Verifying");
    const found = await get("/v1/events/verification", {}).catch(inWords);
    if (typeof found === "string") setSaid(found);
    else
      setSaid(
        found.broken_at
          ? `Entry ${found.broken_at} was changed after it was written.`
          : `Entries ${count(found.first)} to ${count(found.last)} are unchanged.`,
      );
  };
  return said ? (
    <span className="s2 small" role="status">
      {said}
    </span>
  ) : (
    <button type="button" className="btn s" onClick={() => void verify()}>
      Verify log integrity
    </button>
  );
}

function Moment({ entry }: { entry: Event }) {
  return (
    <li className="moment violet">
      <b>{entry.time_ms ? moment(entry.time_ms) : `Entry ${entry.index}`}</b>
    </li>
  );
}
