import { expect, test } from "vitest";

import { placementRows, verdict } from "./placement";

const nodes = [
  { name: "n1", fits: true, reason: "ranks before n2 because it has KVM and n2 does not; usage 1" },
  { name: "n2", fits: true, reason: "ranks behind n1 because it has no KVM and n1 does; usage 2" },
  { name: "n3", fits: true, reason: "ranks behind n1 because it has no KVM and n1 does; usage 3" },
  { name: "n4", fits: false, reason: "cannot use pool a: full; free space" },
  { name: "n5", fits: false, reason: "cannot use pool a: full; free space" },
];
const rows = (current: string) =>
  placementRows(current, nodes).map(({ nodes, role, text }) => `${nodes} ${role}: ${text}`);

test("the verdict names the criterion that decides", () => {
  expect(verdict("n1", nodes)).toBe("n1 ranks before n2 because it has KVM and n2 does not.");
  expect(verdict("n3", nodes)).toBe("n3 ranks behind n1 because it has no KVM and n1 does.");
  expect(verdict("n4", nodes)).toBe("n4 would not be chosen now.");
  expect(verdict("n1", [{ name: "n1", fits: true, reason: "usage" }])).toBe("n1 ranks first.");
});

test("every node is listed, and a better one is not called the second choice", () => {
  expect(rows("n1")).toEqual([
    "n1 current node: usage 1",
    "n2 second choice: usage 2",
    "n3 also possible: usage 3",
    "n4,n5 not possible: cannot use pool a: full; free space",
  ]);
  expect(rows("n3")[1]).toBe("n1 best choice now: usage 1");
});
