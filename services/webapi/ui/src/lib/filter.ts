//! The grammar of filters: `state=running,failed memory>=1GiB node!=n2 web-*`. All conditions have to match, and one value of each.
//!
//! It is that of `--where`, with one difference: a bare word without a star matches any part of a name, an address, an image, a tag or a description.

import { readSize } from "./format";

export type Operator = "=" | "!=" | ">=" | "<=" | ">" | "<";
export interface Condition {
  /** Absent: the name. */
  field?: string;
  operator: Operator;
  values: string[];
  text: string;
  /** Whether a value equals one of those in the condition, in which a star stands for any text. */
  isNamed: (value: string) => boolean;
  /** The values of a bare word, in lower case, of which an object has to contain one. */
  parts?: string[];
}
export type Fields = Record<string, string | number | boolean | string[] | undefined>;

const CONDITION = /^([A-Za-z][A-Za-z0-9_.-]*)(!=|>=|<=|=|>|<)(.*)$/;

export function parse(text: string): Condition[] {
  const words = text.split(/\s+/).filter(Boolean);
  return words.map((text) => {
    const [, field, operator = "=", list = text] = CONDITION.exec(text) ?? [];
    const values = list.split(",").filter(Boolean);
    const parts = field || text.includes("*") ? undefined : values.map((value) => value.toLowerCase());
    return { field, operator: operator as Operator, values, text, isNamed: pattern(values), parts };
  });
}

/** Describes the first mistake in a filter. */
export function wrong(conditions: Condition[], known: string[]): string | undefined {
  for (const { field, operator, values, text } of conditions) {
    if (field && !known.includes(field)) return `Unknown field ${field}. Fields: ${known.join(", ")}.`;
    if (!values.length) return `${text} has no value.`;
    if (/[<>]/.test(operator) && readSize(values[0]!) === undefined) return `${values[0]} is not a number or size.`;
  }
  return undefined;
}

function pattern(values: string[]): (value: string) => boolean {
  const escaped = values.map((value) => value.replace(/[.+?^${}()|[\]\\]/g, "\\$&").replaceAll("*", ".*"));
  const all = new RegExp(`^(?:${escaped.join("|")})$`, "i");
  return (value) => all.test(value);
}

/** Fields that a bare word is looked for in. */
const SEARCHED = ["name", "address", "image", "tag", "description"];

function contains(parts: string[], fields: Fields): boolean {
  return SEARCHED.some((field) => {
    const value = fields[field];
    const all = Array.isArray(value) ? value : value === undefined ? [] : [String(value)];
    return all.some((one) => parts.some((part) => one.toLowerCase().includes(part)));
  });
}

function holds(condition: Condition, fields: Fields): boolean {
  if (condition.parts) return !condition.parts.length || contains(condition.parts, fields);
  const value = fields[condition.field ?? "name"];
  const { operator, values } = condition;
  if (!values.length) return true;
  if (/[<>]/.test(operator)) {
    const wanted = readSize(values[0]!);
    // The values of tags are texts.
    const number = typeof value === "string" ? readSize(value) : value;
    if (typeof number !== "number" || wanted === undefined) return false;
    if (operator === ">=") return number >= wanted;
    if (operator === "<=") return number <= wanted;
    return operator === ">" ? number > wanted : number < wanted;
  }
  const all = Array.isArray(value) ? value : value === undefined ? [] : [value];
  const equal = all.some((one) =>
    typeof one === "number" ? values.some((wanted) => readSize(wanted) === one) : condition.isNamed(String(one)),
  );
  return equal === (operator === "=");
}

export const matches = (conditions: Condition[], fields: Fields): boolean =>
  conditions.every((one) => holds(one, fields));

export interface Suggestion {
  /** The whole filter with the suggestion in it. */
  text: string;
  label: string;
  /** Number of matches; absent: it is a field whose value is still to be chosen. */
  leaves?: number;
}

const SUGGESTIONS_MAX = 8;

/** Completions of the last word. */
export function suggest(text: string, all: Fields[], choices: string[]): Suggestion[] {
  const cut = text.lastIndexOf(" ") + 1;
  const [before, word] = [text.slice(0, cut), text.slice(cut)];
  const match = CONDITION.exec(word);
  if (!match) {
    const fields = choices.filter((field) => field.startsWith(word.toLowerCase()));
    return fields.slice(0, SUGGESTIONS_MAX).map((field) => ({ text: `${before}${field}=`, label: `${field}=` }));
  }
  const [, field = "", operator = "=", typed = ""] = match;
  if (/[<>]/.test(operator)) return [];
  const comma = typed.lastIndexOf(",") + 1;
  const [chosen, begun] = [typed.slice(0, comma), typed.slice(comma).toLowerCase()];
  const earlier = parse(before);
  const rest = all.filter((fields) => matches(earlier, fields));
  const values = new Set(rest.flatMap((fields) => fields[field] ?? []).map(String));
  const open = [...values].filter(
    (value) => value.toLowerCase().startsWith(begun) && !chosen.split(",").includes(value),
  );
  return open
    .sort()
    .slice(0, SUGGESTIONS_MAX)
    .map((value) => {
      const next = `${field}${operator}${chosen}${value}`;
      const condition = parse(next);
      return { text: before + next, label: value, leaves: rest.filter((fields) => matches(condition, fields)).length };
    });
}
