import { expect, test } from "vitest";
import { backlog, delayOf, inWords, rateOf } from "./throughput";

const sample = (s: number, total: number, waiting = 0) => ({ ms: s * 1000, total, waiting });

test("the rate is that of the last minute", () => {
  expect([rateOf([]), rateOf([sample(0, 5)])]).toEqual([undefined, undefined]);
  expect(rateOf([sample(0, 0), sample(100, 1000), sample(110, 1300), sample(160, 2800)])).toBe(30);
  expect(rateOf([sample(0, 500), sample(10, 0)])).toBe(0);
  expect([undefined, 0, 0.02, 1.25, 40.4].map(inWords)).toEqual(["–", "0", "0.02", "1.3", "40"]);
});

test("the delay follows from the rate", () => {
  expect([delayOf(9_000, 30), delayOf(10, 0), delayOf(10, undefined)]).toEqual([300_000, undefined, undefined]);
});

test("a chart of waiting messages has points with the same time between two of them", () => {
  const series = backlog([sample(0, 0, 1), sample(5, 0, 2), sample(15, 0, 7)]);
  expect([series.from_ms, series.step_s, series.fields[0]?.average]).toEqual([0, 5, [1, 2, 2, 7]]);
});
