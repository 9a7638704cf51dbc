//! The log, and with `?at=` the differences between then and now, with Restore.

import { IconEqual, IconMinus, IconPlus } from "@tabler/icons-react";
import { useQueries } from "@tanstack/react-query";
import { Link, useNavigate, useSearch } from "@tanstack/react-router";
import { Fragment, memo, useCallback, useEffect, useRef, useState } from "react";
import { asCurl } from "../../api/action";
import { restoreSpec } from "../../api/actions";
import { get } from "../../api/client";
import { readOlder, useLog } from "../../api/live";
import { inWords } from "../../api/problem";
import type { Resource } from "../../api/resource";
import { pastQuery, resourceQuery } from "../../api/resources";
import type { Event, Kind } from "../../api/schema";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { ActionButton } from "../../components/ActionButton";
import { Time, Waiting } from "../../components/basics";
import { useAt } from "../../lib/at";
import { compare, type Difference, objectUid } from "../../lib/events";
import { count, moment, Some } from "../../lib/format";
import { useIsPhone } from "../../lib/hooks";
import { type Line, Undo, useEventLines, who } from "./EventLines";
import { Timeline } from "./Timeline";

/** Entries that are drawn at once; more come when one asks for them. */
const DRAWN = 200;
/** Entries after the moment that is shown. */
const LATER = 3;
const DECLARED: Kind[] = ["node", "firewall", "network", "pool", "image", "system"];

function chosen({ of, by }: Search, { entry, told }: Line): boolean {
  const isOwnAccount = entry.action?.type === "account" && told.subject === by;
  if (by && !who(entry).includes(by) && !isOwnAccount) return false;
  if (!of) return true;
  const [kind, name] = of.includes("/") ? of.split("/") : [undefined, of];
  return told.subject === name && (!kind || told.kind === kind);
}

export function EventsPage() {
  const search = useSearch({ strict: false }) as Search;
  const at = useAt();
  const { complete, entries } = useLog();
  const isFiltered = !!(search.of || search.by);
  const [most, setMost] = useState(DRAWN);
  const wanted = useEventLines(
    (line) => chosen(search, line) && (isFiltered || !line.told.internal),
    at === undefined ? most : Infinity,
  );
  const all = at === undefined ? wanted : wanted.slice(0, wanted.findIndex((line) => line.entry.index <= at) + most);
  const newest = all[0]?.entry.index ?? 0;
  // The list stands still while it is read: what comes meanwhile is counted above it.
  const [top, setTop] = useState(0);
  const box = useRef<HTMLOListElement>(null);
  const isRead = useCallback(() => (box.current?.closest(".page")?.scrollTop ?? 0) > 40, []);
  useEffect(() => {
    if (newest > top && !isRead()) setTop(newest);
  }, [newest, top, isRead]);
  const fresh = all.filter((line) => line.entry.index > top).length;
  // In the past, the list begins a little after the moment that is shown.
  const [later, setLater] = useState(LATER);
  const moment =
    at === undefined
      ? 0
      : Math.max(
          0,
          all.findIndex((line) => line.entry.index <= at),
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
              <Fragment key={line.entry.index}>
                {at !== undefined && line.entry.index <= at && (lines[index - 1]?.entry.index ?? Infinity) > at && (
                  <Moment entry={line.entry} />
                )}
                <Row line={line} at={at} />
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
        {at !== undefined && <Differences at={at} />}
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
      <Verify />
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

function Row({ line, at }: { line: Line; at: number | undefined }) {
  const { entry, told } = line;
  return (
    <li data-now={entry.index === at || undefined}>
      <span className="s3 small">{entry.time_ms ? <Time ms={entry.time_ms} /> : ""}</span>
      <div className="grow">
        <Link
          to="/events"
          search={(now: Search) => ({ ...now, at: entry.index })}
          className="ell"
          style={{ display: "block" }}
        >
          {entry.refused && <span className="warn">Refused: </span>}
          <b>{told.subject}</b> {told.what}
        </Link>
        <div className="s3 small ell">
          {who(entry)}
          {entry.refused && <span className="warn"> · {entry.refused}</span>}
        </div>
      </div>
      <Undo line={line} />
      <span className="s3 small num index">{count(entry.index)}</span>
    </li>
  );
}

/** Comparing all objects takes too long to repeat it for each keystroke in the filter. */
const Differences = memo(function Differences({ at }: { at: number }) {
  const present = useQueries({ queries: DECLARED.map((kind) => resourceQuery(kind)) });
  const past = useQueries({ queries: DECLARED.map((kind) => pastQuery(kind, at)) });
  const { entries } = useLog();
  const isReady = past.every((one) => one.data);
  const error = past.find((one) => one.error)?.error;
  if (error)
    return (
      <p className="nothing">The configuration of that time is not available: {String((error as Error).message)}</p>
    );
  if (!isReady)
    return (
      <section>
        <h1 className="hidden">Differences</h1>
        <Waiting rows={10} />
      </section>
    );
  const now = present.flatMap((one) => one.data?.resources ?? []);
  const then = past.flatMap((one) => one.data?.resources ?? []);
  const found = DECLARED.flatMap((_, index) =>
    compare(past[index]!.data!.resources, present[index]!.data?.resources ?? []),
  );
  const last = (uid: string) => entries.find((entry) => objectUid(entry) === uid && entry.index > at);
  return (
    <section>
      <h1 className="say">
        {found.length
          ? `${Some(found.length, "object has", "objects have")} changed since then`
          : "Nothing has changed since then"}
      </h1>
      <p className="s2 small">
        <span className="tag past">Violet</span> values are from that time, the others are current.
      </p>
      <ul className="lines differences">
        {found.map((one) => (
          <Different
            key={one.uid}
            one={one}
            entry={last(one.uid)}
            resource={now.find((resource) => resource.uid === one.uid)}
            was={then.find((resource) => resource.uid === one.uid)}
          />
        ))}
      </ul>
      <code className="cmd" style={{ marginTop: 16 }}>
        acpctl object diff {at} {entries[0]?.index}
      </code>
    </section>
  );
});

function Different({
  one,
  entry,
  resource,
  was,
}: {
  one: Difference;
  entry: Event | undefined;
  resource: Resource | undefined;
  was: Resource | undefined;
}) {
  const Icon = { changed: IconEqual, new: IconPlus, gone: IconMinus }[one.how];
  return (
    <li>
      <div className="row">
        <Icon
          size={16}
          stroke={1.75}
          className={`icon sign ${one.how === "new" ? "busy" : one.how === "gone" ? "warn" : "s2"}`}
        />
        <b className="ell">{one.name}</b>
        <span className="s3">{one.kind}</span>
        <span className="s2 ell grow">
          {one.how === "new" ? "created since then" : one.how === "gone" ? "deleted since then" : ""}
        </span>
        <span className="s3 small end optional">
          {entry && (
            <>
              {who(entry)}, {entry.time_ms ? <Time ms={entry.time_ms} /> : ""}
            </>
          )}
        </span>
        {one.how === "changed" && resource && was && <PutBack resource={resource} was={was} />}
      </div>
      {one.changes.map((field) => (
        <div key={field.field} className="field">
          <span className="s3">{field.field}</span>
          <span className="tag past">{field.was}</span>
          <span className="s3">→</span>
          <span className="wrapped">{field.is}</span>
        </div>
      ))}
    </li>
  );
}

function PutBack({ resource, was }: { resource: Resource; was: Resource }) {
  const action = restoreSpec(resource, was);
  // `acpctl` sets some fields only; the request sets all.
  return <ActionButton action={{ ...action, label: "Restore", command: asCurl(action) }} look="s" inPast />;
}
