//! The differences between the objects of two times, without the values of secrets.

import { kindInfo } from "../../api/document";
import type { Resource } from "../../api/resource";
import type { DiskSpec, FirewallSpec, Kind, Notes, SystemSpec } from "../../api/schema";
import { childOf, type Field, toField } from "../../forms/fields";
import { CONCEALED, concealed, differ } from "../../forms/values";
import { size } from "../../lib/format";
import { fieldsIn, flattened, isParts, type JsonObject } from "../../lib/spec";

export interface Change {
  field: string;
  was: string;
  is: string;
}

/** Fields of specs that are not shown like the others. */
const FIELD = {
  cpus: "cpus",
  notes: "notes",
  tags: "tags",
  slot: "slot",
} satisfies Record<string, keyof (SystemSpec & Notes & DiskSpec)>;

function said(field: string, value: unknown): string {
  if (value === undefined || value === null) return "none";
  if (typeof value === "number" && field.endsWith("_bytes")) return size(value);
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value !== "object") return String(value);
  if (Array.isArray(value)) return value.length ? value.map((one) => said(field, one)).join(", ") : "none";
  return Object.entries(value)
    .filter(([key]) => key !== FIELD.slot)
    .map(([key, one]) => `${label(key)} ${said(key, one)}`)
    .join(" ");
}

const label = (field: string): string =>
  field === FIELD.cpus ? "CPUs" : field.replace(/_bytes$/, "").replaceAll("_", " ");

/** Field by field; of a part that both have, like a disk, what is different in it. */
export const differences = (was: unknown, is: unknown): Change[] => fieldChanges(flattened(was), flattened(is));

function fieldChanges(first: unknown, second: unknown): Change[] {
  const [was, is] = [fieldsIn(first), fieldsIn(second)];
  const fields = new Set([...Object.keys(was), ...Object.keys(is)]);
  return [...fields].sort().flatMap((field) => {
    const [before, after] = [was[field], is[field]];
    if (JSON.stringify(before) === JSON.stringify(after)) return [];
    if (field === FIELD.notes) return fieldChanges(before, after);
    if (field === FIELD.tags) return tagChanges(fieldsIn(before), fieldsIn(after));
    const named = PARTS[field];
    if (named || (isParts(before) && isParts(after)))
      return fieldChanges(before, after).map((change) => ({
        ...change,
        field: `${named ?? label(field)} ${change.field}`,
      }));
    return [{ field: label(field), was: said(field, before), is: said(field, after) }];
  });
}
const tagChanges = (was: JsonObject, is: JsonObject): Change[] => {
  const value = (tags: JsonObject, name: string) =>
    tags[name] === undefined || tags[name] === null ? "none" : String(tags[name] || "yes");
  const changed = Object.keys({ ...was, ...is }).map((name) => ({
    field: `tag ${name}`,
    was: value(was, name),
    is: value(is, name),
  }));
  return changed.filter((one) => one.was !== one.is);
};
/** Fields that hold parts by name, and how one of them is called. */
const PARTS: Record<string, string> = {
  disks: "disk",
  nics: "nic",
  shares: "share",
  devices: "device",
  rules: "rule",
} satisfies Partial<Record<keyof (SystemSpec & FirewallSpec), string>>;

export const specField = (kind: Kind): Field => toField("", kindInfo(kind)?.spec ?? {});

/** Conceals the secrets of a spec, and marks those that had another value `earlier`. */
function marked(field: Field | undefined, value: unknown, earlier: unknown): unknown {
  if (!field || value === null || value === undefined) return value;
  if (isParts(value))
    return Object.fromEntries(
      Object.entries(value).map(([key, one]) => [key, marked(childOf(field, key), one, fieldsIn(earlier)[key])]),
    );
  if (!field.isSecret) return value;
  return earlier !== undefined && differ(value, earlier) ? `${CONCEALED} (changed)` : CONCEALED;
}

function specChanges(was: Resource, is: Resource): Change[] {
  if (!differ(was.spec, is.spec)) return [];
  const field = specField(was.kind);
  return differences(concealed(field, was.spec), marked(field, is.spec, was.spec));
}

export interface Difference {
  kind: Kind;
  name: string;
  uid: string;
  how: "changed" | "new" | "gone";
  changes: Change[];
}

/** What is different between then and now, object by object. */
export function compare(then: Resource[], now: Resource[]): Difference[] {
  const present = new Map(now.map((resource) => [resource.uid, resource]));
  const found: Difference[] = [];
  for (const was of then) {
    const is = present.get(was.uid);
    present.delete(was.uid);
    const about = { kind: was.kind, name: is?.name ?? was.name, uid: was.uid };
    if (!is) found.push({ ...about, how: "gone", changes: [] });
    else {
      const changes = specChanges(was, is);
      if (was.name !== is.name) changes.unshift({ field: "name", was: was.name, is: is.name });
      if (changes.length) found.push({ ...about, how: "changed", changes });
    }
  }
  for (const is of present.values()) found.push({ kind: is.kind, name: is.name, uid: is.uid, how: "new", changes: [] });
  return found;
}
