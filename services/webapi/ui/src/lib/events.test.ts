import { expect, test } from "vitest";
import { sample, sampleResource } from "../api/samples";
import { type ProblemGroup, type Score, toEvent } from "../api/schema";
import { sameDigits } from "../features/access";
import { compare, differences, specChanges, tell } from "./events";
import { readSize, size, sizeOf, span } from "./format";
import { active } from "./problems";

const MIB = 1024 ** 2;
const event = (index: number, action: object) => toEvent({ index, cursor: "", hash: "", action });

test("an entry says what was and what is, where the log knows it", () => {
  const entries = [
    event(2, { type: "update", kind: "system", uid: "u", patch: { memory_bytes: 512 * MIB, note: null } }),
    event(1, {
      type: "create",
      kind: "system",
      uid: "u",
      name: "web",
      spec: { memory_bytes: 256 * MIB, note: "x", cpus: 1 },
    }),
  ];
  const changes = specChanges(entries);
  expect(tell(entries[0]!, () => "web", changes.get(2)).what).toBe("memory 256 MiB → 512 MiB, note x → none");
  expect(tell(entries[0]!, () => undefined).what).toBe("memory 512 MiB, note none");
  const alarm = {
    type: "create",
    kind: "alarm",
    uid: "a",
    name: "a-0b7c1f3e",
    spec: { object: "fast", text: "91 % of it is used" },
  };
  expect(tell(event(3, alarm), () => undefined)).toMatchObject({
    subject: "fast",
    what: "91 % of it is used",
    internal: true,
  });
  expect(tell(event(4, { type: "from a newer version" }), () => undefined).what).toContain("newer version");
});

test("it is said where a system went, and who may run it", () => {
  const names = (uid: string) => ({ s: "web", a: "n1", b: "n2" })[uid];
  const said = (action: object) => {
    const { subject, what } = tell(event(1, action), names);
    return `${subject} ${what}`;
  };
  expect(said({ type: "move", system: "s", from: "a", to: "b", reason: "n1 is drained" })).toBe(
    "web moved to n2: n1 is drained",
  );
  expect(said({ type: "move", system: "s", from: "a", to: "b", reason: "requested by key web-1798236859023" })).toBe(
    "web moved to n2: requested in a browser",
  );
  expect(said({ type: "lease", system: "s", act: { act: "grant", node: "a" } })).toBe("web has its lease on n1");
  expect(said({ type: "arming", act: { act: "disarm", for_ms: 7_200_000 } })).toBe("Failover paused for 2 h");
});

test("power requests and changes of the runtime state are described", () => {
  const said = (action: object) => tell(event(1, action), () => "web").what;
  const update = (runtime: object, patch = {}, kind = "system") =>
    said({ type: "update", kind, uid: "s", patch, runtime });
  expect(said({ type: "power", system: "s", intent: "on" })).toBe("start requested");
  expect(said({ type: "power", system: "s", intent: "off", report: { node: "a", observed: 2 } })).toBe(
    "set to stay off",
  );
  expect(update({ created_volumes: ["nas/web-root"] })).toBe("volumes created: web-root");
  expect(update({ stale_copies: { data: null } })).toBe("move of disk data ended");
  expect(update({ hold: null })).toBe("no longer on hold");
  expect(update({ previous_image: "old" }, { disks: { root: { image: "new" } } })).toBe("disk root image new");
  expect(update({ maintenance_failure: "no boot" }, { maintenance: null }, "node")).toBe("no boot");
  expect(update({ maintenance_failure: null }, {}, "node")).toBe("maintenance failure cleared");
});

test("changed fields are named without their sections", () => {
  const was = { vm: { tpm: true }, disks: { vm: { size_bytes: MIB } } };
  const is = { container: { health_check: { probe: "tcp:80" } }, disks: { vm: { size_bytes: 2 * MIB } } };
  expect(differences(was, is).map(({ field }) => field)).toEqual(["check", "disk vm size", "tpm"]);
});

test("then and now differ by what was changed, made and deleted", () => {
  const resource = (uid: string, spec: object) => sampleResource({ kind: "system", name: uid, uid, version: 1, spec });
  const found = compare(
    [resource("a", { cpus: 1 }), resource("b", {}), resource("c", {})],
    [resource("a", { cpus: 2 }), resource("c", {}), resource("d", {})],
  );
  expect(found.map(({ uid, how }) => [uid, how])).toEqual([
    ["a", "changed"],
    ["b", "gone"],
    ["d", "new"],
  ]);
  expect(found[0]!.changes).toEqual([{ field: "CPUs", was: "1", is: "2" }]);
});

test("of a part that was there, it is said what is different", () => {
  const was = { disks: { root: { size_bytes: MIB, slot: 1 } }, nics: { lan: { slot: 1 } } };
  const is = {
    disks: { root: { size_bytes: 2 * MIB, slot: 1 }, data: { pool: "fast", slot: 2 } },
    nics: { lan: { slot: 1, firewall: "web" } },
  };
  expect(differences(was, is).map(({ field, was, is }) => `${field}: ${was} → ${is}`)).toEqual([
    "disk data: none → pool fast",
    "disk root size: 1 MiB → 2 MiB",
    "nic lan firewall: none → web",
  ]);
});

test("each tag that has changed is said", () => {
  const was = { notes: { tags: { old: "", rack: "12" } } };
  const is = { notes: { description: "the shop", tags: { prod: "", rack: "13" } } };
  expect(differences(was, is).map(({ field, was, is }) => `${field}: ${was} → ${is}`)).toEqual([
    "description: none → the shop",
    "tag old: yes → none",
    "tag rack: 12 → 13",
    "tag prod: none → yes",
  ]);
  expect(differences({}, { notes: { tags: { prod: "" } } })).toEqual([{ field: "tag prod", was: "none", is: "yes" }]);
});

test("sizes are read as they are written", () => {
  expect(size(256 * MIB)).toBe("256 MiB");
  expect(readSize("1.5 GiB")).toBe(1536 * MIB);
  expect(readSize("20 horses")).toBeUndefined();
  expect(sizeOf(512 * MIB, 2048 * MIB)).toBe("0.5 of 2 GiB");
  expect([span(900), span(61_000), span(7_200_000)]).toEqual(["0.9 s", "61 s", "2 h"]);
});

test("a fingerprint is the same only with all of its digits", () => {
  const known = "5e31".repeat(16);
  expect(sameDigits(known, "5E31 ".repeat(16))).toBe(true);
  expect(sameDigits(known, "5e31")).toBe(false);
  expect(sameDigits(known, "5e32".repeat(16))).toBe(false);
});

test("one problem on several nodes is one thing that is wrong", () => {
  const alarm = (at: string, text: string, ended_ms?: number) =>
    sampleResource({
      kind: "alarm",
      name: at,
      uid: at + text,
      spec: { rule: "pool", object: "fast", at, text, ended_ms },
    });
  const all = [
    alarm("n1", "91 % of it is used"),
    alarm("n2", "it cannot be read"),
    alarm("n3", "91 % of it is used"),
    alarm("n3", "it cannot be read", 7),
  ];
  expect(active(all, undefined).map((same) => same.map((one) => one.name))).toEqual([["n1", "n3"], ["n2"]]);
});

test("an alarm whose problem is resolved does not count, although it ends minutes later", () => {
  const alarm = (object: string) =>
    sampleResource({
      kind: "alarm",
      name: `a-${object}`,
      uid: object,
      spec: { rule: "away", object_kind: "node", object, text: "is offline" },
    });
  const line = (count: number, ...names: string[]) =>
    sample<ProblemGroup>({
      rule: "away",
      kind: "node",
      severity: "error" as const,
      penalty: 9,
      count,
      problems: names.map((name) => ({ name, uid: name, title: "is offline", since_ms: 1 })),
    });
  const score = (...lines: ReturnType<typeof line>[]) =>
    sample<Score>({ score: 91, state: "error" as const, summary: "", groups: lines });
  const found = (lines: ReturnType<typeof score>) =>
    active([alarm("n1"), alarm("n2")], lines)
      .flat()
      .map((one) => one.spec.object);
  expect(found(score(line(1, "n2")))).toEqual(["n2"]);
  expect(found(score())).toEqual([]);
  expect(found(score(line(30, "n7")))).toEqual(["n1", "n2"]);
});

test("the secret of a provider is not shown", () => {
  expect(differences({ client_secret: "old" }, { client_secret: "new" })).toEqual([
    { field: "client secret", was: "none", is: "changed" },
  ]);
});
