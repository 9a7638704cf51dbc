import { expect, test } from "vitest";
import { advance, DISKS, durationOf, estimate, leftInWords, MEMORY, NO_PROGRESS, smoothed } from "./migration";

const follow = (...reports: [step: string, percent: number | undefined, ms: number][]) =>
  reports.reduce((course, report) => advance(course, ...report), NO_PROGRESS);
const points = (...all: [seconds: number, percent: number][]) =>
  all.map(([seconds, percent]) => ({ ms: seconds * 1000, percent }));

test("each step has its own progress, and the target is remembered", () => {
  const course = follow(
    ["asking disk-1", undefined, 0],
    ["copying disks to disk-1", 90, 1_000],
    ["copying memory to disk-1", 5, 4_000],
    ["copying memory to disk-1", 5, 4_500],
    ["copying memory to disk-1", 9, 5_000],
  );
  expect(course).toMatchObject({ at: MEMORY, to: "disk-1", points: points([4, 5], [5, 9]) });
  expect([0, DISKS, MEMORY].map((at) => durationOf(course, at, 6_000))).toEqual([undefined, 3_000, 2_000]);
  expect(advance(course, "waiting for the control plane", undefined, 7_000)).toMatchObject({
    at: MEMORY,
    to: "disk-1",
    points: [],
  });
});

test("a step that began before the page was opened has no duration", () => {
  expect(durationOf(follow(["copying memory to n2", 50, 1_000]), MEMORY, 2_000)).toBeUndefined();
});

test("the estimate follows the recent rate", () => {
  expect(estimate(points([0, 0], [1, 50], [11, 60]), 11_000)).toEqual({ percentPerS: 1, leftMs: 40_000 });
  expect(estimate(points([0, 0], [10, 50]), 20_000)).toEqual({ percentPerS: 2.5, leftMs: 20_000 });
});

test("there is no estimate at the start, or when a new pass has just begun", () => {
  expect([
    estimate([], 0),
    estimate(points([0, 0], [1, 30]), 1_000),
    estimate(points([0, 0], [10, 95], [11, 70]), 12_000),
  ]).toEqual([undefined, undefined, undefined]);
});

test("the remaining time does not jump with the estimate", () => {
  const first = smoothed(undefined, 79_000, 36_000);
  const second = smoothed(first, 50_000, 37_000);
  const third = smoothed(second, 28_000, 39_000);
  expect([first, second, third].map((one) => leftInWords(one.leftMs))).toEqual([
    "About 1 min left",
    "About 1 min left",
    "About 1 min left",
  ]);
  expect(smoothed({ ms: 0, leftMs: 30_000 }, 20_000, 10_000).leftMs).toBe(20_000);
  expect([3_000, 28_000, 200_000].map(leftInWords)).toEqual([
    "A few seconds left",
    "About 30 s left",
    "About 3 min left",
  ]);
});
