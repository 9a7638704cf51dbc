//! The fields of a form, read from a schema of the OpenAPI document.

import { type Format, resolved, type Schema } from "../api/document";
import type { Kind } from "../api/schema";
import { upper } from "../lib/format";

interface Common {
  name: string;
  title: string;
  description: string;
  isRequired: boolean;
  isNullable: boolean;
  isSecret: boolean;
  isImmutable: boolean;
  /** It is shown before “All settings” is opened. */
  isMain: boolean;
  default?: unknown;
  format?: Format;
  /** The kind of the object that it names. */
  ref?: Kind;
}
export type Field = Common &
  (
    | { type: "text" | "integer" | "boolean" }
    | { type: "choice"; choices: string[] }
    | { type: "list"; item: Field }
    | { type: "map"; item: Field; keyRef?: Kind }
    | { type: "object"; fields: Field[] }
    /** No control exists for its schema, so only the YAML editor can change it. The parity test fails. */
    | { type: "unknown" }
  );
export type FieldOf<Type extends Field["type"]> = Field & { type: Type };

/** Follows references and choices with null. The outer keywords win, because they describe this use of the type. */
function flatten(schema: Schema): Schema & { isNullable?: boolean } {
  const { $ref, oneOf, ...own } = schema;
  const choices = oneOf?.filter((one) => one.type !== "null");
  if (choices?.length === 1) return { ...flatten(choices[0]!), ...own, isNullable: true };
  return $ref ? { ...flatten(resolved(schema)), ...own } : schema;
}

/** Converts a schema. Fields that only ACP writes are left out. */
export function toField(name: string, outer: Schema, isRequired = false): Field {
  const schema = flatten(outer);
  const types = [schema.type ?? []].flat();
  const common: Common = {
    name,
    title: schema.title ?? upper(name.replaceAll("_", " ")),
    description: schema.description?.replaceAll("\n", " ") ?? "",
    isRequired,
    isNullable: !!schema.isNullable || types.includes("null"),
    isSecret: !!schema["x-secret"],
    isImmutable: !!schema["x-immutable"],
    isMain: isRequired || schema["x-group"] === "main",
    default: schema.default,
    format: schema["x-format"],
    ref: schema["x-ref"],
  };
  // The hints of a collection apply to its values.
  const item = (inner: Schema) =>
    toField(name, { "x-ref": common.ref, "x-secret": common.isSecret, ...inner, description: "" });
  if (schema.enum) return { ...common, type: "choice", choices: schema.enum };
  if (schema.items) return { ...common, type: "list", item: item(schema.items) };
  if (typeof schema.additionalProperties === "object")
    return { ...common, type: "map", item: item(schema.additionalProperties), keyRef: schema["x-key-ref"] };
  if (schema.properties || schema.additionalProperties === false)
    return { ...common, type: "object", fields: fieldsOf(schema) };
  const type = (["integer", "boolean"] as const).find((one) => types.includes(one));
  return { ...common, type: type ?? (types.includes("string") ? "text" : "unknown") };
}

/** Required fields come first, then the others in the order of their declaration, and `nodes` after them. */
function fieldsOf({ properties = {}, required = [], "x-order": order = [] }: Schema): Field[] {
  const rank = (name: string) => (name !== "nodes" && order.includes(name) ? order.indexOf(name) : order.length);
  return Object.entries(properties)
    .filter(([, schema]) => !schema.readOnly)
    .map(([name, schema]) => toField(name, schema, required.includes(name)))
    .sort((a, b) => Number(b.isRequired) - Number(a.isRequired) || rank(a.name) - rank(b.name));
}

/** The fields of an object; none for other types. */
export const fieldsBelow = (field: Field): Field[] => (field.type === "object" ? field.fields : []);

/** The field for a key of the value of this one. */
export const childOf = (field: Field, key: string): Field | undefined =>
  field.type === "map" ? field.item : fieldsBelow(field).find((one) => one.name === key);
