//! Small parts: bars, times, headings, links, and placeholders for data that is loading or failed.

import { Link } from "@tanstack/react-router";
import { inWords, statusOf } from "../api/problem";
import { isTenant } from "../api/rights";
import { partsOf, span, splitAt, utc, when } from "../lib/format";
import { useClock } from "../lib/hooks";

/** `mark`: a second value, like what is left after a failure. */
export function Bar({ part, look = "", mark }: { part: number; look?: string; mark?: number }) {
  return (
    <span className="bar">
      <i className={look} style={{ width: `${Math.min(100, Math.max(0, part * 100))}%` }} />
      {mark !== undefined && <u style={{ left: `${mark * 100}%` }} />}
    </span>
  );
}

export function Meter({
  name,
  value,
  part,
  look,
  mark,
}: {
  name: React.ReactNode;
  value: React.ReactNode;
  part: number;
  look?: string;
  mark?: number;
}) {
  return (
    <div className="meter">
      <div className="row small">
        <span className="ell">{name}</span>
        <span className="s3 end num">{value}</span>
      </div>
      <Bar part={part} look={look} mark={mark} />
    </div>
  );
}

export function Time({ ms }: { ms: number }) {
  return (
    <time dateTime={new Date(ms).toISOString()} title={utc(ms)} className="num">
      {when(ms)}
    </time>
  );
}

/** A text from the server, with code between backticks. It can quote a guest, so only remedies offer commands. */
export const Said = ({ text }: { text: string }) =>
  partsOf(text).map((part, at) =>
    part.isCode ? (
      <code key={at} className="mono">
        {part.text}
      </code>
    ) : (
      part.text
    ),
  );

/** A text in which the words of a search are highlighted. */
export const Marked = ({ text, words }: { text: string; words: string[] }) =>
  splitAt(text, words).map((piece, at) => (at % 2 ? <mark key={at}>{piece}</mark> : piece));

/** How old something is; it goes on counting. */
export function Age({ since, after = "" }: { since: number; after?: string }) {
  const now = useClock();
  return (
    <span className="num" title={utc(since)}>
      {span(now - since)}
      {after}
    </span>
  );
}

export function Head({ title, beside, more }: { title: string; beside?: React.ReactNode; more?: React.ReactNode }) {
  return (
    <div className="head">
      <h2>{title}</h2>
      {beside && <span className="s3 small ell">{beside}</span>}
      {more && <span className="more">{more}</span>}
    </div>
  );
}

export function Waiting({ rows = 4 }: { rows?: number }) {
  return (
    <div role="status" aria-label="Loading">
      {Array.from({ length: rows }, (_, at) => (
        <div key={at} className="wait" style={{ width: `${90 - ((at * 17) % 40)}%` }} />
      ))}
    </div>
  );
}

const FORBIDDEN = 403;

export function Failed({ error, retry }: { error: unknown; retry?: () => void }) {
  if (statusOf(error) === FORBIDDEN) return <p className="nothing">You are not allowed to see this.</p>;
  return (
    <div className="nothing" role="alert">
      <p>Loading failed: {inWords(error)}</p>
      {retry && (
        <button type="button" className="btn" onClick={retry}>
          Try again
        </button>
      )}
    </div>
  );
}

export function NodeLink({ name }: { name: string }) {
  if (isTenant()) return <b>{name}</b>;
  return (
    <Link to="/nodes/$name" params={{ name }}>
      <b>{name}</b>
    </Link>
  );
}
export function SystemLink({ name }: { name: string }) {
  return (
    <Link to="/systems/$name" params={{ name }}>
      <b>{name}</b>
    </Link>
  );
}

/** A box to tick. `partly`: some of what it stands for is chosen. */
export function Checkbox({
  checked,
  partly = false,
  change,
  label,
}: {
  checked: boolean;
  partly?: boolean;
  change: () => void;
  label?: string;
}) {
  return (
    <input
      type="checkbox"
      className="tick"
      aria-label={label}
      checked={checked}
      onChange={change}
      ref={(box) => {
        if (box) box.indeterminate = partly;
      }}
    />
  );
}
