import { expect, test } from "vitest";
import { entriesOfJob, isProblem, readLine, splitStamp } from "./log";

const line = (at: number, message: string, fields: object = {}, level = "INFO") =>
  JSON.stringify({ timestamp: new Date(at).toISOString(), level, message, ...fields, target: "acp::module" });

test("lines of services have fields, others are plain text", () => {
  expect(readLine(line(5_000, "ready", { node: "n1" }))).toEqual({
    ms: 5_000,
    level: "INFO",
    message: "ready",
    fields: { node: "n1" },
  });
  expect([readLine("{not JSON"), readLine("GET / 200")]).toEqual([undefined, undefined]);
});

test("problems are told by the level, or by words", () => {
  expect(
    [line(0, "an error was avoided"), line(0, "slow", {}, "WARN"), "warning: disk is slow", "GET /terrors 200"].map(
      isProblem,
    ),
  ).toEqual([false, true, true, false]);
});

test("a job has the entries with its id, and those about its object while it ran", () => {
  const lines = [
    line(1_000, "before", { system: "web" }),
    line(5_000, "job started", { job: "j1" }),
    line(5_500, "job step", { job: "j1", step: "copying" }),
    line(6_000, "a step failed", { system: "web" }),
    line(6_500, "another", { system: "db" }),
    line(6_600, "other job", { job: "j2", object: "web" }),
    line(9_000, "after", { system: "web" }),
    "plain",
  ];
  expect(entriesOfJob(lines, "j1", "web", 5_000, 7_000).map((entry) => entry.message)).toEqual([
    "job started",
    "copying",
    "a step failed",
  ]);
});

test("the time at the beginning of a line is split off, and none is made up", () => {
  expect(splitStamp("2020/01/02 03:04:05 ready")).toEqual(["2020/01/02 03:04:05", "ready"]);
  expect(splitStamp(`${new Date().toISOString()} ready`)[0]).toMatch(/^\d\d:\d\d:\d\d$/);
  expect(splitStamp("ready")).toEqual(["", "ready"]);
});
