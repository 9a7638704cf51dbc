import { expect, test } from "vitest";
import { sampleResource } from "../api/samples";
import { inOrder, isNewFailure, jobTitle, objectOf, timeLeft } from "./jobs";

const job = (uid: string, state: string, start: number, more: object = {}) =>
  sampleResource({
    kind: "job",
    name: uid,
    uid,
    slots: [
      {
        reporter: "hypervisor@n1",
        facet: "status",
        age_ms: 0,
        data: {
          state,
          verb: "system-move",
          object_kind: "system",
          object_name: "web",
          started_ms: start,
          ended_ms: start + 5,
          ...more,
        },
      },
    ],
  });

test("running jobs come first, then failures that nobody has seen, then the newest", () => {
  const jobs = [
    job("old", "succeeded", 10),
    job("seen", "failed", 20),
    job("new", "succeeded", 90),
    job("failed", "failed", 60),
    job("runs", "running", 5),
  ];
  expect(inOrder(jobs, 50).map((one) => one.uid)).toEqual(["runs", "failed", "new", "seen", "old"]);
  expect(jobs.filter((one) => isNewFailure(one, 50)).length).toBe(1);
});

test("a job is named after what it does, and leads to its object", () => {
  expect(jobTitle(job("a", "running", 1))).toBe("Move web");
  expect(objectOf(job("a", "running", 1))).toEqual({ name: "web", to: "/systems/web" });
});

test("the time left is estimated only from enough progress", () => {
  expect(timeLeft({ ms: 0, percent: 20 }, { ms: 10_000, percent: 40 })).toBe(30_000);
  expect([
    timeLeft({ ms: 0, percent: 20 }, { ms: 10_000, percent: 21 }),
    timeLeft({ ms: 0, percent: 20 }, { ms: 500, percent: 40 }),
  ]).toEqual([undefined, undefined]);
});
