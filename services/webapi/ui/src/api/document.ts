//! The kinds and the changing operations of the OpenAPI document, with their hints for pages and forms.
//! It is not part of the first load: import it only from modules that are loaded on demand.

import generated from "../../typegen/dist/document.json";
import { upper } from "../lib/format";
import type { Method } from "./connection";
import type { Kind, Scope } from "./schema";

export type Format = "size" | "seconds" | "milliseconds" | "time" | "multiline";

export interface Column {
  title: string;
  /** Like `/spec/nics/{star}/address`, where a star stands for each part. */
  pointer: string;
}

/** The keywords that forms use. `services/api/src/document` writes those with `x-`. */
export interface Schema {
  $ref?: string;
  oneOf?: Schema[];
  type?: string | string[];
  enum?: string[];
  items?: Schema;
  properties?: Record<string, Schema>;
  additionalProperties?: Schema | boolean;
  required?: string[];
  title?: string;
  description?: string;
  default?: unknown;
  readOnly?: boolean;
  "x-format"?: Format;
  "x-secret"?: boolean;
  "x-immutable"?: boolean;
  "x-group"?: "main";
  "x-ref"?: Kind;
  "x-key-ref"?: Kind;
  "x-order"?: string[];
  "x-kind"?: Kind;
  "x-plural"?: string;
  "x-summary"?: string;
  "x-page"?: string;
  "x-columns"?: Column[];
  "x-leaves"?: string;
}

/** An operation that changes something, as `typegen/generate.mjs` summarizes it. */
export interface Operation {
  id: string;
  method: Method | "PUT";
  path: string;
  tag: string;
  about: string;
  scope: Scope;
  kind?: Kind;
  /** The words of its `acpctl` command; empty: the document has none. */
  command: string;
  /** The arguments of the command, each with its fields. */
  words: string[];
  /** The field in `words` for each parameter of the path. */
  pathFields?: Record<string, string>;
  needsQuorum: boolean;
  isJob: boolean;
  hasPlan: boolean;
  isUpload: boolean;
  /** Those of the path and of the query. */
  parameters: (Schema & { name: string })[];
  body?: Schema;
}

export const { operations: OPERATIONS, schemas: SCHEMAS } = generated as unknown as {
  operations: Operation[];
  schemas: Record<string, Schema>;
};

export interface KindInfo {
  kind: Kind;
  plural: string;
  /** `Ingresses`. */
  title: string;
  about: string;
  /** The page that lists its objects. */
  page: string;
  columns: Column[];
  /** What a deletion does with its data. */
  leaves: string;
  spec: Schema;
  create?: Operation;
  edit?: Operation;
  /** All other operations on one object, with renaming and deleting. */
  verbs: Operation[];
}

export const isDeletion = ({ method, path }: Operation): boolean => method === "DELETE" && path.split("/").length === 4;

function describe(spec: Schema, kind: Kind): KindInfo {
  const plural = spec["x-plural"] ?? kind;
  const all = OPERATIONS.filter((one) => one.kind === kind && !one.isUpload);
  const verbs = all.filter(({ method, path }) => path.includes("{") && (method === "POST" || method === "DELETE"));
  return {
    kind,
    plural,
    title: upper(plural.replace("-", " ")),
    about: spec["x-summary"] ?? "",
    page: spec["x-page"] ?? "",
    columns: spec["x-columns"] ?? [],
    leaves: spec["x-leaves"] ?? "",
    spec,
    create: all.find(({ id }) => id.toLowerCase() === `create${kind.replace("-", "")}`),
    edit: all.find(({ method }) => method === "PATCH"),
    verbs: verbs.sort((a, b) => Number(isDeletion(a)) - Number(isDeletion(b))),
  };
}

/** All declared kinds. */
export const KINDS: KindInfo[] = Object.values(SCHEMAS)
  .flatMap((spec) => (spec["x-kind"] ? describe(spec, spec["x-kind"]) : []))
  .sort((a, b) => a.plural.localeCompare(b.plural));

export const kindInfo = (kind: string): KindInfo | undefined => KINDS.find((one) => one.kind === kind);

/** The schema that a reference points to, or the schema itself. */
export const resolved = (schema: Schema): Schema => SCHEMAS[schema.$ref?.split("/").pop() ?? ""] ?? schema;

/** Operations that belong to no declared object, and whose body has fields. */
export const GENERAL_OPERATIONS: Operation[] = OPERATIONS.filter(
  (one) =>
    !one.isUpload &&
    one.method !== "PUT" &&
    (!one.body || resolved(one.body).properties) &&
    !KINDS.some(({ create, verbs }) => one === create || verbs.includes(one)),
);

/** `Take over` for `takeOverSystem` in the menu of a system, `Take over system` elsewhere. */
export function titleOf({ id }: Operation, kind?: Kind): string {
  const words = id.split(/(?=[A-Z])/).map((word) => word.toLowerCase().replace(/^tpm$/, "TPM"));
  return upper(words.filter((word) => !kind?.split("-").includes(word)).join(" "));
}
