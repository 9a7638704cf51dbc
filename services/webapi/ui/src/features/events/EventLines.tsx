//! Entries of the log: time, change and user.

import { Link } from "@tanstack/react-router";
import { undo } from "../../api/actions";
import { useLog } from "../../api/live";
import { useResources } from "../../api/resources";
import { isTenant } from "../../api/rights";
import type { Event } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Time } from "../../components/basics";
import { useAt } from "../../lib/at";
import { offersUndo } from "../../lib/events";
import { actorInWords, upper } from "../../lib/format";

/** The newest events that match. */
export const useEvents = (choose: (event: Event) => boolean, most = Infinity): Event[] =>
  useLog().entries.filter(choose).slice(0, most);

/** The button that undoes an entry, if that is possible. */
export function Undo({ event }: { event: Event }) {
  const isPast = useAt() !== undefined;
  return (
    !isPast &&
    event.object &&
    offersUndo(event) && <ActionButton action={undo(event.index, event.object.kind)} look="s" />
  );
}

export function who({ actor }: Pick<Event, "actor">): string {
  if (!actor) return "the cluster";
  return actorInWords(actor);
}

/** The text of an event, with the name of its object in bold. */
function Text({ event: { text, object } }: { event: Event }) {
  const parts = upper(text).split(/([ :]+)/);
  const place = parts.indexOf(object?.name ?? "", 1);
  if (place < 0) return upper(text);
  return (
    <>
      {parts.slice(0, place).join("")}
      <b>{parts[place]}</b>
      {parts.slice(place + 1).join("")}
    </>
  );
}

/** Nodes only keep their recent jobs. */
function JobLink({ job }: { job: string }) {
  if (!useResources("job").resources.some(({ uid }) => uid === job)) return null;
  return (
    <>
      {" · "}
      <Link to="/jobs" search={{ show: job }}>
        <u>Show job</u>
      </Link>
    </>
  );
}

/** The first two cells of the row of an event. `search`: the filters that its link keeps. */
export function EventCells({ event, search }: { event: Event; search?: object }) {
  return (
    <>
      <span className="s3 small">{event.time_ms ? <Time ms={event.time_ms} /> : ""}</span>
      <div className="grow">
        <Link
          to="/events"
          search={{ ...search, at: isTenant() ? undefined : event.index }}
          className="wrapped"
          style={{ display: "block" }}
        >
          {event.refused && <span className="warn">Refused: </span>}
          <Text event={event} />
        </Link>
        <div className="s3 small wrapped">
          {who(event)}
          {event.job && <JobLink job={event.job} />}
          {event.refused && <span className="warn"> · {event.refused}</span>}
        </div>
      </div>
    </>
  );
}

export const Lines = ({ events, hasUndo }: { events: Event[]; hasUndo?: boolean }) => (
  <ol className="story">
    {events.map((event) => (
      <li key={event.index}>
        <EventCells event={event} />
        {hasUndo && <Undo event={event} />}
      </li>
    ))}
  </ol>
);
