import { expect, test } from "vitest";
import { kindInfo } from "../api/document";
import { toField } from "./fields";
import { concealed, conflicts, controlOf, readNumber, showNumber } from "./values";

const SYSTEM = toField("", { properties: { spec: kindInfo("system")!.spec } });

test("numbers are read with their units, and shown exactly", () => {
  expect(["90", "5 min", "1h 30m", "1d", "5x", " "].map((text) => readNumber(text, "seconds"))).toEqual([
    90,
    300,
    5_400,
    86_400,
    "5x",
    " ",
  ]);
  for (const format of ["size", "seconds", "milliseconds", undefined] as const)
    for (const number of [0, 1_500, 1_025 * 1_024, 86_400_000])
      expect(readNumber(showNumber(number, format), format)).toBe(number);
  expect(readNumber(showNumber(1_800_000_000_000, "time"), "time")).toBe(1_800_000_000_000);
});

test("an error goes to the deepest control that exists", () => {
  const value = { spec: { disks: { root: {} } } };
  const pointers = ["/spec/disks/root/pool", "/spec/disks/other/pool", "/spec/vm/cpu_features/2", "/spec/firmware", ""];
  expect(pointers.map((one) => controlOf(SYSTEM, value, one))).toEqual([
    "/spec/disks/root/pool",
    "/spec/disks",
    "/spec/vm/cpu_features",
    "",
    "",
  ]);
});

test("secrets are hidden at any depth, and a removal stays one", () => {
  const container = { env: { A: "a", B: null }, files: { key: { path: "/key", content: "c" } } };
  expect(concealed(SYSTEM, { spec: { container } })).toEqual({
    spec: { container: { env: { A: "***", B: null }, files: { key: { path: "/key", content: "***" } } } },
  });
});

test("only different changes of the same field conflict", () => {
  const base = { a: 1, b: 1, parts: { x: { c: 1 } } };
  expect(conflicts(base, { ...base, a: 2, b: 2 }, { ...base, a: 2, parts: {} })).toEqual([]);
  expect(conflicts(base, { ...base, parts: { x: { c: 2 } } }, { ...base, parts: {} })).toEqual(["/parts/x"]);
});
