import { expect, test } from "vitest";
import { restore, takeOver } from "../../api/actions";
import { type Sample, sample, sampleResource } from "../../api/samples";
import type { Kind, Kinds, ProblemGroup, Score, Spec } from "../../api/schema";
import {
  causesOf,
  copiesOf,
  daysUntil,
  destinationsOf,
  exposedOf,
  failureOf,
  protectedSystems,
  restoreTargets,
  widened,
} from "./backups";

const DAY = 86_400_000;
const NOW = 20_000 * DAY + 5;

const resource = <K extends Kind>(
  kind: K,
  name: string,
  spec: Sample<Spec<K>>,
  ...said: Sample<Kinds[K]["status"]>[]
) =>
  sampleResource({
    kind,
    name,
    uid: name,
    spec,
    slots: said.map((data) => ({ reporter: "backup@n1", facet: "status", age_ms: 0, data })),
  });

test("the days end today, and begin 30 days ago", () => {
  const days = daysUntil("#-#", NOW - 2 * DAY, NOW);
  expect(days.length).toBe(30);
  expect(days.slice(-5)).toEqual([true, false, true, false, false]);
  expect(daysUntil("#", NOW - 99 * DAY, NOW)).not.toContain(true);
  expect(daysUntil("", 0, NOW)).not.toContain(true);
});

test("the newest report of a system's backups counts", () => {
  const backup = resource(
    "backup",
    "nas/web",
    {},
    { repository: "nas", system: "web", backups: 3, sequence: 3, taken_ms: 9 },
    { repository: "nas", system: "web", backups: 4, sequence: 4, taken_ms: 7 },
  );
  expect(copiesOf(backup, NOW)).toMatchObject({ repository: "nas", system: "web", count: 4, taken: 7 });
});

test("systems without a recent backup come first, and those that are gone last", () => {
  const systems = [
    resource("system", "db", { disks: { root: {} } }),
    resource("system", "web", { disks: { root: {} } }),
    resource("system", "none", {}),
  ];
  const copies = ["db", "old"].map((system) =>
    copiesOf(resource("backup", `nas/${system}`, {}, { repository: "nas", system, taken_ms: NOW }), NOW),
  );
  const line: Sample<ProblemGroup> = {
    rule: "unprotected",
    kind: "system",
    severity: "warning",
    penalty: 1,
    count: 1,
    problems: [{ name: "web", uid: "web", title: "", since_ms: 0 }],
  };
  const score = sample<Score>({ score: 99, state: "warning", summary: "", groups: [line] });
  expect(protectedSystems(systems, copies, score).map((one) => one.name)).toEqual(["web", "db", "old"]);
  expect([exposedOf(score), exposedOf(undefined)]).toEqual([1, 0]);
});

test("systems without a recent backup are grouped by the cause", () => {
  const systems = ["a", "b", "c", "d", "e", "box"].map((name) =>
    resource("system", name, { disks: { root: { volume: "root" } }, type: name === "box" ? "container" : "vm" }),
  );
  const copies = [
    ["a", "pool is full"],
    ["b", ""],
    ["c", "pool is full"],
  ].map(([system, reason]) =>
    copiesOf(resource("backup", `nas/${system}`, {}, { repository: "nas", system, reason }), NOW),
  );
  const line = (rule: string, ...names: string[]) => ({ rule, problems: names.map((name) => ({ name })) });
  const score = sample<Score>({ groups: [line("late", "a", "b", "c"), line("unprotected", "box", "d")] });
  const causes = causesOf(
    protectedSystems(systems, copies, score, { failure: (_, own) => own[0]?.reason ?? "" }),
    score,
  );
  expect(causes.map(({ kind, reason, rows }) => `${kind} ${reason}: ${rows.map((row) => row.name)}`)).toEqual([
    "late pool is full: a,c",
    "late : b",
    "unscheduled : d,box",
  ]);
});

test("names are only added to a schedule that lists names", () => {
  expect(widened("web-*,db", ["a", "b"])).toBe("web-*,db,a,b");
  expect([widened("tag=prod", ["a"]), widened("web-* db-*", ["a"])]).toEqual([undefined, undefined]);
});

test("a schedule with a broken repository needs attention, although another repository has a backup", () => {
  const web = resource("system", "web", { disks: { root: {} } });
  const copies = [
    copiesOf(
      resource("backup", "vault/web", {}, { repository: "vault", system: "web", backups: 1, taken_ms: NOW }),
      NOW,
    ),
  ];
  const repositories = [
    resource("repository", "vault", {}),
    { ...resource("repository", "offsite", {}), reason: "it is not mounted" },
  ];
  const all = destinationsOf(web, [resource("schedule", "often", { backup: "offsite" })], copies, repositories);
  expect(all.map((one) => [one.repository, one.copies?.taken, one.failure])).toEqual([
    ["offsite", undefined, "repository offsite is not usable."],
    ["vault", NOW, ""],
  ]);
  const rows = protectedSystems([web], copies, undefined, { failure: () => failureOf(all) });
  expect(causesOf(rows, undefined)).toMatchObject([
    { kind: "late", reason: "repository offsite is not usable.", rows: [{ name: "web" }] },
  ]);
});

test("a system of a failed node is restored on a node that responds and has the repository", () => {
  expect(
    restoreTargets(["n1", "n2", "n3"], new Set(["n2"]), resource("repository", "nas", { nodes: ["n2", "n3"] })),
  ).toEqual(["n3"]);
  const action = takeOver("nas", "db", "0123456789abcdef", "n3", true);
  expect([action.path, action.next?.path, action.next?.next?.path]).toEqual([
    "/v1/nodes/n3/backups/nas/db/fetch",
    "/v1/systems/db/take-over",
    "/v1/systems/db/start",
  ]);
  expect(action.command).toBe("acpctl --yes backup restore nas/db --at 0123456789abcdef --on n3 --start");
  expect(restore("nas", "db", { isRunning: false, on: "n3", from: "feed" })).toMatchObject({
    path: "/v1/nodes/n3/backups/nas/db/restore",
    body: { from: "feed" },
  });
});
