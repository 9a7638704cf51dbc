//! What is asked of an object: the patch that makes of one spec another, the flags of `acpctl` that say the same, and what two people ask at once.

import type { Exact } from "../api/request";
import type { ContainerSpec, GrantSpec, HealthCheckSpec, MuteSpec, Patch, SystemSpec } from "../api/schema";
import type { Field } from "../forms/FormDialog";
import { flagSize, flagTime } from "./format";

/** An object in code that walks through any spec, and names none of its fields. */
export type JsonObject = Record<string, unknown>;
export const isParts = (value: unknown): value is JsonObject =>
  value !== null && typeof value === "object" && !Array.isArray(value);

export const fieldsIn = (value: unknown): JsonObject => (isParts(value) ? value : {});

// Sections only group the fields of a spec, and a missing one equals an empty one: `crates/wire/model/src/section.rs`.

type SectionPath = keyof SystemSpec | `container.${keyof ContainerSpec}`;
const HEALTH_CHECK = "container.health_check" satisfies SectionPath;
const SECTIONS: string[] = ["placement", "vm", "container", HEALTH_CHECK] satisfies SectionPath[];
const PROBE: keyof HealthCheckSpec = "probe";

const pathOf = (parent: string, field: string): string => (parent ? `${parent}.${field}` : field);
const flatName = (section: string, field: string): string =>
  section !== HEALTH_CHECK ? field : field === PROBE ? "check" : `check_${field}`;

/** The fields of a spec or a patch without their sections, named as in options: `firmware`, `check_interval_s`. */
export const flattened = (spec: unknown): JsonObject => Object.fromEntries(flatEntries(spec, ""));

const flatEntries = (fields: unknown, section: string): [string, unknown][] =>
  Object.entries(fieldsIn(fields)).flatMap(([field, value]): [string, unknown][] => {
    const path = pathOf(section, field);
    return SECTIONS.includes(path) && isParts(value) ? flatEntries(value, path) : [[flatName(section, field), value]];
  });

/** A JSON merge patch (RFC 7396). */
export function merged(target: unknown, patch: unknown): unknown {
  if (!isParts(patch)) return patch;
  const result = { ...fieldsIn(target) };
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete result[key];
    else result[key] = merged(result[key], value);
  }
  return result;
}

/** Replaces fields of a spec. Sections are merged field by field. */
export function withFields(spec: unknown, fields: object, section = ""): JsonObject {
  const result = { ...fieldsIn(spec) };
  for (const [field, value] of Object.entries(fields)) {
    const path = pathOf(section, field);
    result[field] = SECTIONS.includes(path) && isParts(value) ? withFields(result[field], value, path) : value;
  }
  return result;
}

/** The merge patch that makes of one spec another: `null` takes away what the other has not. */
export const patchBack = <T>(was: T, is: T) => difference(was, is) as Patch<T>;

/** The merge patch that gives a part of a spec these fields. `undefined` removes a field. */
export const patchFor = <T extends object, Fields extends Partial<T>>(before: T, fields: Exact<Fields, T>): Patch<T> =>
  difference(withFields(before, fields), before) as Patch<T>;

/** A section is never removed as a whole, because `acpctl` can only unset its fields. */
function difference(was: unknown, is: unknown, parent = ""): unknown {
  if (!isParts(was) || !isParts(is)) return was ?? null;
  const fields = [...new Set([...Object.keys(was), ...Object.keys(is)])].filter(
    (field) => JSON.stringify(was[field]) !== JSON.stringify(is[field]),
  );
  return Object.fromEntries(
    fields.flatMap((field) => {
      const path = pathOf(parent, field);
      if (!SECTIONS.includes(path)) return [[field, difference(was[field], is[field], path)]];
      const patch = difference(fieldsIn(was[field]), fieldsIn(is[field]), path);
      return Object.keys(fieldsIn(patch)).length ? [[field, patch]] : [];
    }),
  );
}

/** A word of a command line, in quotes where a shell needs them. */
export const word = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;

const NODE: keyof SystemSpec = "node";
const UNTIL: keyof GrantSpec & keyof MuteSpec = "until_ms";

/** Without its unit, a system's `node` is `on`, and an end time is `for`. */
const flagOf = (field: string): string =>
  field === NODE
    ? "on"
    : field === UNTIL
      ? "for"
      : field
          .replace(/_(bytes|s)$|(?<=_max|_reserve)_percent$/, "")
          .replace(/^aliases$/, "alias")
          .replaceAll("_", "-");

function written(field: string, value: unknown): string {
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (Array.isArray(value)) return value.join(",");
  if (field === UNTIL) return flagTime(Math.round((Number(value) - Date.now()) / 60_000) * 60);
  if (field.endsWith("_bytes")) return flagSize(Number(value));
  return field.endsWith("_s") ? flagTime(Number(value)) : String(value);
}

/** The flags for a spec or for a patch of one, as `services/acpctl/src/args/declared.rs` reads them. */
export function flagsOf(spec: object): string[] {
  const flags: string[] = [];
  const gone: string[] = [];
  const { notes, ...fields }: Pick<SystemSpec, "notes"> = spec;
  for (const [field, value] of entries({ ...flattened(fields), ...notes })) {
    const flag = flagOf(field);
    if (value === null) gone.push(flag);
    else if (isParts(value))
      for (const [name, part] of entries(value))
        flags.push(...partOf(flag.replace(/(?<!tmpf)s$/, ""), name, part, gone));
    else
      flags.push(
        typeof value === "boolean" ? `--${flag}=${written(field, value)}` : `--${flag} ${word(written(field, value))}`,
      );
  }
  return gone.length ? [...flags, `--unset ${gone.join(",")}`] : flags;
}

/** The options of a verb, as `services/acpctl` reads them: one that is true stands alone. */
export const switchesOf = (request: object): string[] =>
  entries(request).map(([field, value]) => {
    const [name, given] = field.endsWith("_ms") ? [field.replace(/_ms$/, "_s"), Number(value) / 1000] : [field, value];
    return value === true ? `--${flagOf(name)}` : `--${flagOf(name)} ${word(written(name, given))}`;
  });

const entries = (fields: object): [string, unknown][] =>
  Object.entries(fields).filter(([, value]) => value !== undefined);

/** One part, like a disk: what is given of it; what is taken away of it is added to `gone`. A variable is nothing but its value. */
function partOf(flag: string, name: string, part: unknown, gone: string[]): string[] {
  if (part === null) {
    gone.push(`${flag}.${name}`);
    return [];
  }
  if (!isParts(part)) return [`--${flag} ${word(flag === "tag" && !part ? name : `${name}=${part}`)}`];
  const fields = entries(part).flatMap(([field, value]): [string, unknown][] =>
    isParts(value) ? entries(value).map(([one, is]) => [`${field.replace(/s$/, "")}.${one}`, is]) : [[field, value]],
  );
  const given = fields.filter(([, value]) => value !== null);
  for (const [field, value] of fields) if (value === null) gone.push(`${flag}.${name}.${flagOf(field)}`);
  if (!given.length && fields.length) return [];
  return [
    `--${flag} ${word([name, ...given.map(([field, value]) => `${flagOf(field)}=${written(field, value)}`)].join(","))}`,
  ];
}

const VARIABLE = /^([^\s=]+)=(.*)$/;
/** Variables from lines like `NAME=VALUE`; a text: what is wrong with one. */
export function readVariables(text: string): Record<string, string> | string {
  const lines = text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
  const wrong = lines.find((line) => !VARIABLE.test(line));
  return wrong
    ? `${wrong}: a line is like NAME=VALUE.`
    : Object.fromEntries(lines.map((line) => VARIABLE.exec(line)!.slice(1)));
}
export const variableLines = (variables: Record<string, string> = {}): string =>
  Object.entries(variables)
    .map(([name, value]) => `${name}=${value}`)
    .join("\n");

/** What was typed into a field, and what had stood there. */
export interface Typed {
  text: string;
  over: string;
}
const sortedParts = (text: string): string =>
  text
    .split(/[\n,]/)
    .map((part) => part.trim())
    .filter(Boolean)
    .sort()
    .join();
/** A field of several things that somebody else has changed since it was typed into: what they have added would be taken away. */
export const overtaken = (fields: [string, Field][], typed: Record<string, Typed>): [string, Field] | undefined =>
  fields.find(([name, { lines, many, value: given }]) => {
    const value = given ?? "";
    const mine = (lines || many) && typed[name];
    return mine && value !== mine.over && sortedParts(value) !== sortedParts(mine.text);
  });
