//! What was measured over time. All charts of a page have one pointer; gaps stay gaps, and a tick says that something was changed.

import { useEffect, useMemo, useRef, useState, useSyncExternalStore } from "react";
import { useApi } from "../api/client";
import type { Kind, Series, SeriesField } from "../api/schema";
import { when } from "../lib/format";

/** Below it the numbers beside an axis would be rounded to the same. */
const TOP_MIN = 100;
export const SPANS = { "1h": "1 h", "1d": "1 day", "7d": "1 week", "365d": "1 year" };
const POINTS = 240;
/** Fewer are no curve. */
const POINTS_MIN = 20;
/** Below it the hours of an axis need no day. */
const DAY_MS = 86_400_000;

/** What was measured of an object; nothing while nobody keeps it. `last`: a key of `SPANS`. */
export function useSeries(kind: Kind, name: string, last = "1h"): Series | undefined {
  const { data } = useApi(
    "/v1/series/{kind}/{object}",
    { kind, object: name, from: `-${last}`, points: POINTS },
    { refetchInterval: last === "1h" ? 10_000 : 60_000 },
  );
  return useMemo(() => data && sinceItIs(data), [data]);
}

/** Of what is younger than the time that was asked for, a chart begins with it. */
function sinceItIs(series: Series): Series {
  const count = series.fields[0]?.average.length ?? 0;
  const first = Math.min(
    ...series.fields.map(({ average }) => average.findIndex((one) => one !== null)).filter((at) => at >= 0),
  );
  const skip = Math.min(first, count - POINTS_MIN);
  if (!(skip > 0)) return series;
  return {
    ...series,
    from_ms: series.from_ms + skip * series.step_s * 1000,
    fields: series.fields.map((field) => ({
      ...field,
      average: field.average.slice(skip),
      max: field.max.slice(skip),
    })),
  };
}

export type Values = (number | null)[];
export const valuesOf = (series: Series | undefined, field: SeriesField): Values | undefined =>
  series?.fields.find((one) => one.name === field)?.average;

let pointed: number | undefined;
const listeners = new Set<() => void>();
function point(time: number | undefined): void {
  pointed = time;
  for (const listener of listeners) listener();
}
const subscribe = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};

export interface Mark {
  time: number;
  what: string;
}
interface Props {
  title: string;
  series: Series;
  lines: { values: Values; colour: string; name?: string }[];
  /** What the axis ends with, also if there are larger values; absent: a little above the largest value. */
  top?: number;
  /** A dashed line, like a limit. */
  level?: number;
  /** No axes: beside others, or in a panel. */
  small?: boolean;
  say: (value: number) => string;
  /** Says the values of the axis; absent: `say`. */
  sayAxis?: (value: number) => string;
  marks?: Mark[];
}
/** Room for the words of the axis at the left, and for the hours below. */
const [LEFT, BELOW] = [52, 18];
/** Charts below this width label two times instead of four. */
const NARROW = 340;

export function Chart({ title, series, lines, top, level, small, say, sayAxis = say, marks = [] }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useEffect(() => {
    const observer = new ResizeObserver(([one]) => setWidth(one!.contentRect.width));
    observer.observe(box.current!);
    return () => observer.disconnect();
  }, []);
  const time = useSyncExternalStore(subscribe, () => pointed);
  const { from_ms: from, step_s: step } = series;
  const count = lines[0]?.values.length ?? 0;
  const [left, height] = small ? [0, 34] : [LEFT, 72];
  const largest = Math.max(0, ...lines.flatMap((line) => line.values.map((one) => one ?? 0)));
  const whole = top || Math.max(TOP_MIN, largest * 1.15);
  const x = (at: number) => left + Math.min(1, at / Math.max(1, count - 1)) * (width - left);
  const y = (value: number) => height - (Math.min(value, whole) / whole) * (height - 4);
  const place = (ms: number) => (ms - from) / (step * 1000);
  const chosen = time === undefined ? undefined : Math.round(place(time));
  const last = (values: Values) => values.findLast((one) => one !== null);
  const shown = lines.map((line) => ({
    ...line,
    value: chosen === undefined ? last(line.values) : line.values[chosen],
  }));
  const isSeen = marks.filter((mark) => place(mark.time) >= 0 && place(mark.time) < count);
  return (
    <figure className="chart" ref={box}>
      <figcaption className="row small">
        <span className="s2">{title}</span>
        <span className="end num ell">
          {shown.map(({ name, colour, value }, at) => (
            <span key={name ?? at} style={{ color: lines.length > 1 ? colour : undefined }}>
              {at > 0 && " · "}
              {name} {value == null ? "–" : say(value)}
            </span>
          ))}
          {chosen !== undefined && !small && <span className="s3"> {when(time!)}</span>}
        </span>
      </figcaption>
      {width > 0 && (
        <svg
          width={width}
          height={small ? height : height + BELOW}
          aria-hidden
          onPointerMove={(event) => {
            const at = (event.clientX - event.currentTarget.getBoundingClientRect().left - left) / (width - left);
            point(at < 0 ? undefined : from + at * (count - 1) * step * 1000);
          }}
          onPointerLeave={() => point(undefined)}
        >
          {!small && (
            <Axes {...{ left, width, height, whole, from }} say={sayAxis} until={from + (count - 1) * step * 1000} />
          )}
          {small && <path d={`M0 ${height - 0.5}H${width}`} stroke="var(--line)" />}
          {lines.map((line, at) => (
            <Line key={at} {...line} {...{ x, y, height }} isFilled={lines.length === 1} />
          ))}
          {level !== undefined && (
            <path d={`M${left} ${y(level)}H${width}`} stroke="var(--ink2)" strokeDasharray="3 3" />
          )}
          {isSeen.map((mark) => (
            <g key={mark.time}>
              <title>{mark.what}</title>
              <path d={`M${x(place(mark.time))} 2V${height}`} stroke="var(--ink3)" strokeDasharray="2 3" />
              <circle cx={x(place(mark.time))} cy="3" r="3" fill="var(--ink3)" />
            </g>
          ))}
          {chosen !== undefined && chosen >= 0 && chosen < count && (
            <path d={`M${x(chosen)} 0V${height}`} stroke="var(--ink)" />
          )}
        </svg>
      )}
    </figure>
  );
}

function Line({
  values,
  colour,
  x,
  y,
  height,
  isFilled,
}: {
  values: Values;
  colour: string;
  x: (at: number) => number;
  y: (value: number) => number;
  height: number;
  isFilled: boolean;
}) {
  const pieces: string[][] = [[]];
  values.forEach((value, at) => {
    if (value === null) pieces.push([]);
    else pieces.at(-1)!.push(`${x(at).toFixed(1)} ${y(value).toFixed(1)}`);
  });
  const drawn = pieces.filter((piece) => piece.length);
  const end = (text: string) => text.split(" ")[0];
  return (
    <>
      {isFilled && (
        <path
          d={drawn
            .map((piece) => `M${end(piece[0]!)} ${height}L${piece.join("L")}L${end(piece.at(-1)!)} ${height}Z`)
            .join("")}
          fill={colour}
          opacity="0.16"
        />
      )}
      {/* A single point has a length, too, or it would not be seen. */}
      <path
        d={drawn.map((piece) => `M${piece.join("L")}${piece.length < 2 ? "h1" : ""}`).join("")}
        fill="none"
        stroke={colour}
        strokeWidth="1.5"
        strokeLinejoin="round"
      />
    </>
  );
}

function Axes({
  left,
  width,
  height,
  whole,
  say,
  from,
  until,
}: {
  left: number;
  width: number;
  height: number;
  whole: number;
  say: (value: number) => string;
  from: number;
  until: number;
}) {
  return (
    <>
      {[0, 0.5, 1].map((part) => (
        <g key={part}>
          <path d={`M${left} ${height - part * (height - 4) - 0.5}H${width}`} stroke="var(--line)" />
          <text x={left - 6} y={height - part * (height - 4) + (part === 1 ? 8 : part ? 4 : 0)} textAnchor="end">
            {say(whole * part).replace("/s", "")}
          </text>
        </g>
      ))}
      {(width < NARROW ? [0.2, 0.8] : [0.125, 0.375, 0.625, 0.875]).map((part) => {
        const time = from + part * (until - from);
        return (
          <text key={part} x={left + part * (width - left)} y={height + 15} textAnchor="middle">
            {when(time, until - from < DAY_MS ? time : undefined)}
          </text>
        );
      })}
    </>
  );
}
