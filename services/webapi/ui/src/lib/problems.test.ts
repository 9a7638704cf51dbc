import { expect, test } from "vitest";
import { sample, sampleResource } from "../api/samples";
import type { ProblemGroup, Score } from "../api/schema";
import { sameDigits } from "../features/access";
import { readSize, size, sizeOf, span } from "./format";
import { active } from "./problems";

const MIB = 1024 ** 2;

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
