import { expect, test } from "vitest";
import { layoutFor, lettersOf, missingIn, strokesFor } from "./keyboard";
import { TABLES } from "./layouts";

const typed = (layout: string, letter: string) =>
  strokesFor(layout, letter)
    ?.map(({ code, modifiers }) => [...modifiers, code].join("+"))
    .join(" ");

test("a character is typed with the keys of the guest's layout", () => {
  expect(["z", "Z", "/", "-", "@"].map((letter) => typed("us", letter))).toEqual([
    "KeyZ",
    "ShiftLeft+KeyZ",
    "Slash",
    "Minus",
    "ShiftLeft+Digit2",
  ]);
  expect(["z", "Z", "/", "-", "@"].map((letter) => typed("de", letter))).toEqual([
    "KeyY",
    "ShiftLeft+KeyY",
    "ShiftLeft+Digit7",
    "Slash",
    "AltRight+KeyQ",
  ]);
  expect(typed("fr", "1")).toBe("ShiftLeft+Digit1");
});

test("accents are typed before their letter, or before a space", () => {
  expect(typed("de", "é")).toBe("Equal KeyE");
  expect(typed("de", "^")).toBe("Backquote Space");
  expect(typed("us", "é")).toBeUndefined();
});

test("every layout has all of ASCII", () => {
  const ascii = Array.from({ length: 95 }, (_, at) => String.fromCharCode(32 + at)).join("");
  expect(Object.keys(TABLES).filter((layout) => missingIn(layout, ascii).length)).toEqual([]);
  expect(missingIn("us", "Größe 語 ö")).toEqual(["ö", "ß", "語"]);
});

test("line ends are the Enter key, and languages have a layout", () => {
  expect(lettersOf("a\r\nb\rc\n")).toEqual(["a", "\n", "b", "\n", "c", "\n"]);
  expect(["de-DE", "de-CH", "fr-CH", "en-GB", "en", "sv", "ja-JP"].map(layoutFor)).toEqual([
    "de",
    "ch",
    "ch-fr",
    "gb",
    "us",
    "se",
    "us",
  ]);
});
