import { expect, test } from "vitest";
import { partsOf, splitAt } from "./format";

test("a message has code between backticks, and offers no command", () => {
  expect(partsOf("`a` is corrupt; to repair it: acpctl system delete db")).toEqual([
    { text: "" },
    { text: "a", isCode: true },
    { text: " is corrupt; to repair it: acpctl system delete db" },
  ]);
});

test("a text is split at the words of a search, which are no patterns", () => {
  expect([splitAt("intraWeb-1", ["web"]), splitAt("a.b", ["."]), splitAt("web", [""])]).toEqual([
    ["intra", "Web", "-1"],
    ["a", ".", "b"],
    ["web"],
  ]);
});
