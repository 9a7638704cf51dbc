//! From text to the keys of a guest's keyboard. A guest receives positions of keys, so its own layout decides which character appears.

import { KEYS, TABLES } from "./layouts";

export interface Stroke {
  /** The key, as browsers name it. */
  code: string;
  modifiers: string[];
}

const MODIFIERS = [[], ["ShiftLeft"], ["AltRight"], ["AltRight", "ShiftLeft"]];
const PLAIN: Record<string, string> = { " ": "Space", "\n": "Enter", "\t": "Tab" };
/** Accents that stand alone, with the combining character of the key that types them before a space. */
const ACCENTS: Record<string, string> = {
  "`": "\u0300",
  "´": "\u0301",
  "^": "\u0302",
  "~": "\u0303",
  "¨": "\u0308",
  "¸": "\u0327",
};

const read = new Map<string, Map<string, Stroke>>();
function strokesOf(layout: string): Map<string, Stroke> {
  const known = read.get(layout);
  if (known) return known;
  const strokes = new Map<string, Stroke>(
    Object.entries(PLAIN).map(([letter, code]) => [letter, { code, modifiers: [] }]),
  );
  const keys = (TABLES[layout] ?? TABLES.us!)[1].split("\t");
  // Keys without modifiers first: some characters are on several keys.
  MODIFIERS.forEach((modifiers, level) => {
    keys.forEach((letters, at) => {
      const letter = letters[level];
      if (letter && letter !== " " && !strokes.has(letter)) strokes.set(letter, { code: KEYS[at]!, modifiers });
    });
  });
  read.set(layout, strokes);
  return strokes;
}

/** The keys that type a character, or `undefined` if the layout lacks it. An accent is typed before its letter. */
export function strokesFor(layout: string, letter: string): Stroke[] | undefined {
  const strokes = strokesOf(layout);
  const known = strokes.get(letter);
  if (known) return [known];
  const [base = "", accent = "", ...more] = ACCENTS[letter] ? [" ", ACCENTS[letter]] : letter.normalize("NFD");
  const [first, then] = [strokes.get(accent), strokes.get(base)];
  return first && then && !more.length ? [first, then] : undefined;
}

/** Line ends of every system as the Enter key. */
export const lettersOf = (text: string): string[] => [...text.replace(/\r\n?/g, "\n").normalize("NFC")];

/** The characters of a text that the layout lacks. */
export const missingIn = (layout: string, text: string): string[] =>
  [...new Set(lettersOf(text))].filter((letter) => !strokesFor(layout, letter));

/** The layout that somebody with this language probably has. */
export function layoutFor(language: string): string {
  const [spoken = "", country = ""] = language.toLowerCase().split("-");
  const wanted = [
    country === "ch" && spoken === "fr" ? "ch-fr" : country,
    { en: "us", da: "dk", sv: "se", nb: "no", nn: "no" }[spoken] ?? spoken,
  ];
  return wanted.find((one) => one in TABLES) ?? "us";
}

/** The layout of a guest that was chosen last; empty: positions are sent as they are pressed. Most guests begin with the US layout. */
const placeOf = (system: string): string => `acp.keyboard.${system}`;
export const savedLayout = (system: string): string => localStorage.getItem(placeOf(system)) ?? "us";
export const saveLayout = (system: string, layout: string): void => localStorage.setItem(placeOf(system), layout);
