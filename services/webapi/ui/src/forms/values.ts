//! The values of a form: units, JSON pointers, secrets, and changes by other people.

import type { Format } from "../api/document";
import { flagSize, flagTime, readSize } from "../lib/format";
import { fieldsIn, isParts, type JsonObject, patchBack } from "../lib/spec";
import { childOf, type Field, fieldsBelow } from "./fields";

const SECONDS: Record<string, number> = { ms: 0.001, s: 1, m: 60, min: 60, h: 3_600, d: 86_400 };
const DAY_S = 86_400;

/** Reads `90`, `5 min` or `1h 30m`. A number without a unit is seconds. */
function readSeconds(text: string): number | undefined {
  const parts = [...text.matchAll(/\s*(\d+(?:\.\d+)?)\s*(ms|min|[smhd]|$)\s*/gy)];
  if (parts.map(([all]) => all).join("") !== text) return undefined;
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * (SECONDS[unit!] ?? 1), 0);
}

export const showSeconds = (seconds: number): string =>
  seconds && seconds % DAY_S === 0 ? `${seconds / DAY_S}d` : flagTime(seconds);

/** The exact text for a number. */
export function showNumber(value: number, format?: Format): string {
  if (format === "size") return flagSize(value).replace(/(?<=\d)(?=\D)/, " ");
  if (format === "seconds" || format === "milliseconds") return showSeconds(value / (format === "seconds" ? 1 : 1000));
  // An input of the type `datetime-local` has the time of the browser's zone.
  if (format === "time")
    return new Date(value - new Date(value).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  return String(value);
}

/** Reads a number. A text that is none stays a text, so that the server refuses it. */
export function readNumber(text: string, format?: Format): number | string {
  const readers = {
    size: () => readSize(text),
    seconds: () => readSeconds(text),
    milliseconds: () => Math.round((readSeconds(text) ?? Number.NaN) * 1000),
    time: () => Date.parse(text),
    multiline: () => undefined,
  };
  const number = format ? readers[format]() : /^\s*-?\d+\s*$/.test(text) ? Number(text) : undefined;
  return number === undefined || Number.isNaN(number) ? text : number;
}

export const below = (pointer: string, key: string): string =>
  `${pointer}/${key.replaceAll("~", "~0").replaceAll("/", "~1")}`;
export const keysOf = (pointer: string): string[] =>
  pointer
    .split("/")
    .slice(1)
    .map((key) => key.replaceAll("~1", "/").replaceAll("~0", "~"));
export const isWithin = (pointer: string, outer: string): boolean => `${pointer}/`.startsWith(`${outer}/`);

/** The pointer of the control that shows an error at `pointer`; empty if there is none. */
export function controlOf(root: Field, value: unknown, pointer = ""): string {
  let [field, inner, found] = [root, value, ""];
  for (const key of keysOf(pointer)) {
    const child = childOf(field, key);
    if (!child || (field.type === "map" && !(key in fieldsIn(inner)))) break;
    [field, inner, found] = [child, fieldsIn(inner)[key], below(found, key)];
  }
  // The fields of a spec have no frame of their own.
  return found === "/spec" ? "" : found;
}

/** The required fields without a value, each with its pointer. */
export function missingFields(field: Field, value: unknown, pointer = ""): [string, Field][] {
  const own = fieldsIn(value);
  if (field.type === "map")
    return Object.keys(own).flatMap((key) => missingFields(field.item, own[key], below(pointer, key)));
  return fieldsBelow(field).flatMap((one): [string, Field][] => {
    if (own[one.name] !== undefined) return missingFields(one, own[one.name], below(pointer, one.name));
    return one.isRequired ? [[below(pointer, one.name), one]] : [];
  });
}

/** The API shows this instead of a secret, and refuses it as one. */
export const CONCEALED = "***";

/** Replaces the secrets of a value or of a patch. */
export function concealed(field: Field | undefined, value: unknown): unknown {
  if (!field || value === null || value === undefined) return value;
  if (!isParts(value)) return field.isSecret ? CONCEALED : value;
  return Object.fromEntries(Object.entries(value).map(([key, one]) => [key, concealed(childOf(field, key), one)]));
}

/** Puts the secrets of `original` back where `value` still has their replacement. */
export function revealed(value: unknown, original: unknown): unknown {
  if (!isParts(value)) return value === CONCEALED ? (original ?? value) : value;
  return Object.fromEntries(Object.entries(value).map(([key, one]) => [key, revealed(one, fieldsIn(original)[key])]));
}

export const differ = (one: unknown, other: unknown): boolean => JSON.stringify(one) !== JSON.stringify(other);

/** The pointers at which two people have changed `base` in different ways. */
export const conflicts = (base: JsonObject, mine: JsonObject, theirs: JsonObject): string[] =>
  overlap(patchBack(mine, base), patchBack(theirs, base), "");

function overlap(mine: unknown, theirs: unknown, pointer: string): string[] {
  if (isParts(mine) && isParts(theirs))
    return Object.keys(mine).flatMap((key) =>
      key in theirs ? overlap(mine[key], theirs[key], below(pointer, key)) : [],
    );
  return differ(mine, theirs) ? [pointer] : [];
}
