//! The differences between then and now, with Restore. It needs the schemas to hide secrets, so it is loaded on demand.

import { IconEqual, IconMinus, IconPlus } from "@tabler/icons-react";
import { useQueries } from "@tanstack/react-query";
import { memo } from "react";
import { asCurl } from "../../api/action";
import { restoreSpec } from "../../api/actions";
import { useLog } from "../../api/live";
import type { Resource } from "../../api/resource";
import { pastQuery, resourceQuery } from "../../api/resources";
import type { Event, Kind } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Time, Waiting } from "../../components/basics";
import { concealed, differ } from "../../forms/values";
import { isAbout } from "../../lib/events";
import { Some } from "../../lib/format";
import { compare, type Difference, specField } from "./differences";
import { who } from "./EventLines";

const DECLARED: Kind[] = ["node", "firewall", "network", "pool", "image", "system"];

/** Comparing all objects takes too long to repeat it for each keystroke in the filter. */
export default memo(function Differences({ at }: { at: number }) {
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
  const last = (uid: string) => entries.find((entry) => isAbout(entry, uid) && entry.index > at);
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
  const body = concealed(specField(resource.kind), action.body);
  // `acpctl` sets some fields only; the request sets all.
  const shown = { label: "Restore", command: asCurl({ ...action, body }), hasSecret: differ(body, action.body) };
  return <ActionButton action={{ ...action, ...shown }} look="s" inPast />;
}
