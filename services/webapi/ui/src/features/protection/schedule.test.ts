import { expect, test } from "vitest";
import { sampleResource } from "../../api/samples";
import { backupSchedules, nextRun, often, retention, selectionChange } from "./schedule";
import { axisOf } from "./timeAxis";

const at = (time: string) => Date.parse(`2026-12-${time}:00Z`);

test("the next run is the start of the next period", () => {
  expect(nextRun({ every_s: 86_400, at: "02:30" }, at("20T02:29"))).toBe(at("20T02:30"));
  expect(nextRun({ every_s: 86_400, at: "02:30", time_zone: "Asia/Tokyo" }, at("20T02:29"))).toBe(at("20T17:30"));
  expect(nextRun({ every_s: 86_400, at: "02:30" }, at("20T02:30"))).toBe(at("21T02:30"));
  expect(nextRun({ every_s: 900 }, at("20T14:07"))).toBe(at("20T14:15"));
});

test("intervals and retention are said in words", () => {
  expect([often(900), often(3_600), often(7_200), retention("daily=7,weekly=4"), retention("8")]).toEqual([
    "every 15 min",
    "every hour",
    "every 2 hours",
    "7 daily, 4 weekly",
    "8",
  ]);
});

test("a bare word in a schedule selects only the system of that name", () => {
  const schedule = (name: string, systems: string, backup?: string) =>
    sampleResource({ kind: "schedule", name, spec: { systems, backup, every_s: 60 } });
  const of = backupSchedules([
    schedule("exact", "web", "nas"),
    schedule("star", "*web", "nas"),
    schedule("snapshots", "*"),
  ]);
  const names = (name: string) => of(sampleResource({ kind: "system", name, spec: {} })).map((one) => one.name);
  expect([names("web"), names("intraweb"), names("db")]).toEqual([["exact", "star"], ["star"], []]);
});

test("snapshots that follow each other closely keep their distance on the axis", () => {
  const x = axisOf([0, 1, 2, 1_000_000], 100, 900, 100);
  expect([x(-5), x(0), Math.round(x(1_000_000)), x(2_000_000)]).toEqual([100, 100, 900, 900]);
  expect(Math.min(x(1) - x(0), x(2) - x(1))).toBeGreaterThanOrEqual(100);
});

test("a new filter names the systems that it adds and removes", () => {
  const systems = [
    sampleResource({ kind: "system", name: "shop", spec: { notes: { tags: { prod: "" } } } }),
    sampleResource({ kind: "system", name: "lab", spec: {} }),
  ];
  expect(selectionChange(systems, "tag=prod", "lab")).toEqual({ added: ["lab"], removed: ["shop"] });
  expect(selectionChange(systems, "tag=prod", "*")).toEqual({ added: ["lab"], removed: [] });
});
