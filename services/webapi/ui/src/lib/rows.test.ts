import { expect, test } from "vitest";
import { sampleResource } from "../api/samples";
import { keepPlaces, nextSort, rowKey, rowsOf, sortedBy } from "./rows";

const system = (name: string, node: string, cpu: number, address?: string) =>
  sampleResource({
    kind: "system",
    name,
    uid: name,
    spec: { node, cpus: 2, memory_bytes: 1, nics: address ? { lan: { address } } : {} },
    slots: [
      { reporter: `hypervisor@${node}`, facet: "status", age_ms: 0, data: { state: cpu < 0 ? "stopped" : "running" } },
      { reporter: `hypervisor@${node}`, facet: "stats", data: { cpu_percent: cpu } },
    ],
  });
const all = [system("a", "n1", 20, "10.0.0.9"), system("b", "n2", -1), system("c", "n1", 90, "10.0.0.10")];

test("systems are sorted by a column, and by name where they are equal", () => {
  const by = (sort?: string) =>
    sortedBy(all, sort)
      .map((one) => one.name)
      .join("");
  expect([
    by(),
    by("name"),
    by("-name"),
    by("-cpu"),
    by("cpu"),
    by("address"),
    by("node"),
    by("-node"),
    by("nonsense"),
  ]).toEqual(["abc", "abc", "cba", "cab", "bac", "bac", "acb", "bac", "abc"]);
});

test("a column is sorted one way, then the other, then not at all", () => {
  expect([undefined, "-cpu", "cpu"].map((sort) => nextSort(sort, "cpu"))).toEqual(["-cpu", "cpu", undefined]);
  expect(nextSort("-cpu", "name")).toBe("name");
});

test("a system is listed under each of its tags", () => {
  const tags: Record<string, string>[] = [{ web: "", rack: "12" }, {}, { web: "" }];
  const tagged = all.map((one, at) => ({ ...one, spec: { ...one.spec, notes: { tags: tags[at] } } }));
  expect(rowsOf(tagged, tagged, "tag").map(rowKey)).toEqual([
    "group rack=12",
    "a rack=12",
    "group web",
    "a web",
    "c web",
    "group No tags",
    "b No tags",
  ]);
});

test("rows keep their places under the pointer", () => {
  const before = rowsOf(all.slice(0, 2), all, "flat");
  const now = rowsOf([all[2]!, all[0]!], all, "flat");
  const still = keepPlaces(before, now, rowKey);
  expect(still.map((row) => [rowKey(row), !!row.isGone])).toEqual([
    ["a", false],
    ["b", true],
  ]);
  // What comes back is there again.
  expect(keepPlaces(still, before, rowKey).some((row) => row.isGone)).toBe(false);
});
