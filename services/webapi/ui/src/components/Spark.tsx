//! Small curves without axes, for the rows of tables.

import { useEffect, useState } from "react";
import { useApi } from "../api/client";
import type { Kind, SeriesField } from "../api/schema";

const HEIGHT = 16;
const POINTS = 40;
const POINTS_MIN = 10;
const EVERY_MS = 60_000;
/** Rows that scroll past in less time send no request. */
const SETTLED_MS = 400;

interface Props {
  kind: Kind;
  name: string;
  /** Absent: the first field. */
  field?: SeriesField;
  width: number;
  /** The scale reaches this value at least, so that noise looks flat. */
  least?: number;
}

/** The last hour of a measurement. It stays empty without a monitor. */
export function Spark({ kind, name, field, width, least = 0 }: Props) {
  const [isSettled, setSettled] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(true), SETTLED_MS);
    return () => clearTimeout(timer);
  }, []);
  const { data } = useApi(
    "/v1/series/{kind}/{object}",
    { kind, object: name, from: "-1h", points: POINTS },
    {
      enabled: isSettled,
      refetchInterval: EVERY_MS,
      staleTime: EVERY_MS,
      gcTime: EVERY_MS,
      retry: false,
    },
  );
  const all = data?.fields?.find((one) => !field || one.name === field)?.average ?? [];
  // As in charts, the curve of a young object begins with its first value.
  const values = all.slice(
    Math.max(
      0,
      Math.min(
        all.findIndex((one) => one !== null),
        all.length - POINTS_MIN,
      ),
    ),
  );
  const top = Math.max(least, ...values.map((one) => one ?? 0)) || 1;
  const step = width / Math.max(1, values.length - 1);
  const points = values.map((one, at) =>
    one === null
      ? ""
      : `${values[at - 1] == null ? "M" : "L"}${(at * step).toFixed(1)} ${(HEIGHT - 2 - (Math.max(0, one) / top) * (HEIGHT - 4)).toFixed(1)}h0`,
  );
  return (
    <svg className="spark" width={width} height={HEIGHT} aria-hidden>
      <path d={points.join("")} />
    </svg>
  );
}
