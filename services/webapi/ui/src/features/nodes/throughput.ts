//! Throughput of pipelines. The API tells totals, and the page compares them over time.

import type { Series } from "../../api/schema";

export interface Sample {
  ms: number;
  /** Messages that were processed or sent so far. */
  total: number;
  waiting: number;
}
/** With a sample every 5 s, an hour. */
const SAMPLES_MAX = 720;
const samples = new Map<string, Sample[]>();

export const noteSample = (pipeline: string, sample: Sample): void =>
  void samples.set(pipeline, [...samplesOf(pipeline), sample].slice(-SAMPLES_MAX));
export const samplesOf = (pipeline: string): Sample[] => samples.get(pipeline) ?? [];

const RATE_MS = 60_000;
/** Messages a second in the last minute; `undefined`: not measured yet. */
export function rateOf(samples: Sample[]): number | undefined {
  const last = samples.at(-1);
  const first = samples.find((one) => one.ms >= (last?.ms ?? 0) - RATE_MS);
  return last && first && last.ms > first.ms
    ? Math.max(0, last.total - first.total) / ((last.ms - first.ms) / 1000)
    : undefined;
}
export const inWords = (rate: number | undefined): string =>
  rate === undefined ? "–" : rate >= 10 || !rate ? String(Math.round(rate)) : rate.toFixed(rate >= 1 ? 1 : 2);

/** A pipeline with more waiting messages is behind. */
export const BEHIND = 1_000;
/** The time until the waiting messages are processed. */
export const delayOf = (waiting: number, rate: number | undefined): number | undefined =>
  rate ? (waiting / rate) * 1000 : undefined;

const STEP_S = 5;
/** The number of waiting messages over time, for a chart. */
export function backlog(samples: Sample[]): Series {
  const from = samples[0]?.ms ?? 0;
  const count = Math.floor(((samples.at(-1)?.ms ?? 0) - from) / (STEP_S * 1000)) + 1;
  const average = Array.from(
    { length: count },
    (_, at) => samples.findLast((one) => one.ms <= from + (at + 0.5) * STEP_S * 1000)?.waiting ?? null,
  );
  return { from_ms: from, step_s: STEP_S, fields: [{ name: "waiting", average, max: average }] };
}
