//! The values of objects as texts, for tables and lists of facts.

import type { Resource } from "../../api/resource";
import { keysOf, showSeconds } from "../../forms/values";
import { count, listed, size, when } from "../../lib/format";
import { fieldsIn, isParts } from "../../lib/spec";

/** The format follows from the name of the field, as in `acpctl`. */
export function textOf(name: string, value: unknown): string {
  if (value === undefined || value === null) return "";
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (Array.isArray(value)) return listed(value.map((one) => textOf(name, one)).filter(Boolean));
  if (isParts(value)) return listed(Object.keys(value));
  if (typeof value !== "number") return String(value);
  if (name.endsWith("_bytes")) return size(value);
  if (name.endsWith("_ms")) return value ? when(value) : "";
  if (name.endsWith("_s")) return showSeconds(value);
  if (name.endsWith("_percent")) return `${Math.round(value)}%`;
  return name.endsWith("_total") ? count(value) : String(value);
}

function valueAt(value: unknown, [key, ...rest]: string[]): unknown {
  if (key === undefined) return value;
  const fields = fieldsIn(value);
  return key === "*" ? Object.values(fields).map((one) => valueAt(one, rest)) : valueAt(fields[key], rest);
}

/** The text of a column. Of several nodes, one with a problem gives the status. */
export function cellOf({ spec, stats, places, reason }: Resource, pointer: string): string {
  const status = (places.find((place) => place.reason === reason) ?? places[0])?.status;
  const keys = keysOf(pointer);
  return textOf(keys.at(-1) ?? "", valueAt({ spec, stats, status }, keys));
}
