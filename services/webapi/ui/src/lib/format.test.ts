import { expect, test } from "vitest";
import { partsOf, splitAt } from "./format";

test("commands in messages can be copied", () => {
  expect(partsOf("mail begins anew: acpctl system log mail; it runs")).toEqual([
    { text: "mail begins anew: " },
    { text: "acpctl system log mail", isCommand: true },
    { text: "; it runs" },
  ]);
  expect(partsOf("no snapshot: `acpctl snapshot list` shows them, `a` is one")).toEqual([
    { text: "no snapshot: " },
    { text: "acpctl snapshot list", isCommand: true },
    { text: " shows them, " },
    { text: "a", isCode: true },
    { text: " is one" },
  ]);
  expect(partsOf("see: acpctl event undo 5.")[1]!.text).toBe("acpctl event undo 5");
  expect(partsOf("to allow it: install -d -o acp-backup /srv/a: Permission denied")[1]).toEqual({
    text: "install -d -o acp-backup /srv/a",
    isCommand: true,
  });
  expect(partsOf("acpctl is a program")).toEqual([{ text: "acpctl is a program" }]);
});

test("a text is split at the words of a search, which are no patterns", () => {
  expect([splitAt("intraWeb-1", ["web"]), splitAt("a.b", ["."]), splitAt("web", [""])]).toEqual([
    ["intra", "Web", "-1"],
    ["a", ".", "b"],
    ["web"],
  ]);
});
