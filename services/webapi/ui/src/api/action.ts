//! An action: label, request, equivalent `acpctl` command, and consequence.

import { PATHS_WITHOUT_QUORUM, VERBS } from "../../typegen/dist/verbs";
import { type JsonObject, switchesOf, word } from "../lib/spec";
import type { ApiRequest, BodyOf, Exact, QueryOf } from "./request";
import type { operations, Scope, UserScope } from "./schema";

export interface Action extends ApiRequest {
  label: string;
  /** The `acpctl` command that does the same. */
  command: string;

  /** The scope that a key needs for it. */
  scope: Scope;
  /** It starts a job, whose progress is shown. */
  isJob?: boolean;
  /** Its body contains a secret, which `command` does not show. */
  hasSecret?: boolean;
  /** The request that follows as soon as this one is done. */
  next?: Action;
  /** It waits until this node, or without one the node of this system, has created its disks. */
  after?: { system: string; node?: string };

  /** What it interrupts or destroys. Buttons, menus, bulk actions and the search ask for confirmation if it is given. */
  ask?: Consequence;
  /** Runs after it has succeeded, also if its button has disappeared with its object. */
  onSuccess?: (body: unknown) => void;
}
export interface Consequence {
  title: string;
  about: string;
}

export const SCOPES: UserScope[] = ["read", "operate", "exec", "write", "admin"];
export const rankOf = (scope: Scope | null | undefined): number => SCOPES.indexOf(scope as UserScope);
export const may = (scope: Scope | null | undefined, needed: Scope): boolean => rankOf(scope) >= rankOf(needed);

/** Each also matches the path that names a node. */
const LOCAL = PATHS_WITHOUT_QUORUM.map(
  (path) => new RegExp(`^/v1(?:/nodes/[^/]+)?${path.replace("/v1", "").replaceAll("*", "[^/]+")}(?:\\?|$)`),
);
export const needsQuorum = ({ path, next }: Pick<Action, "path" | "next">): boolean =>
  !LOCAL.some((one) => one.test(path)) || (!!next && needsQuorum(next));

/** Why such an action is disabled. */
export const NO_QUORUM = "No quorum: the configuration cannot be changed until a majority of the voters is back.";

const at = encodeURIComponent;

type Verb = keyof typeof VERBS;
type PathFields<Path> = Path extends `${string}{${infer Field}}${infer Rest}` ? Field | PathFields<Rest> : never;
/** The fields of a verb's path, and those of its body or, for `DELETE`, of its query. */
type VerbRequest<V extends Verb> = Record<PathFields<(typeof VERBS)[V]["path"]>, string> &
  ((typeof VERBS)[V]["method"] extends "DELETE"
    ? QueryOf<operations[V]>
    : [BodyOf<operations[V]>] extends [never]
      ? unknown
      : BodyOf<operations[V]>);

/** A verb of `interface!`: `fields` are those of its request. `on`: the node that executes it. */
export function act<V extends Verb, Fields extends VerbRequest<V>>(
  id: V,
  label: string,
  fields: Exact<Fields, VerbRequest<V>>,
  on?: string,
): Action {
  const { method, path, scope, isJob } = VERBS[id];
  const request: JsonObject = fields;
  const filled = path.replace(/\{(\w+)\}/g, (_, field: string) => at(String(request[field])));
  const inPath = [...path.matchAll(/\{(\w+)\}/g)].map((match) => match[1]!);
  return {
    label,
    method,
    path: on ? filled.replace("/v1", `/v1/nodes/${at(on)}`) : filled,
    body: method === "POST" ? without(request, inPath) : undefined,
    scope,
    isJob,
    command: commandOf(VERBS[id], request, on),
  };
}

const without = (request: JsonObject, fields: string[]): JsonObject =>
  Object.fromEntries(
    Object.entries(request).filter(([field, value]) => value !== undefined && !fields.includes(field)),
  );

/** The command of a verb. `words`: its arguments, each with its fields; all other fields are options. */
export function commandOf(
  { command, words }: { command: string; words: readonly string[] },
  request: JsonObject,
  on?: string,
): string {
  const parts = words.map((word) => word.split("/"));
  const given = parts.map((fields) => fields.map((field) => request[field] ?? field.toUpperCase()).join("/"));
  const options = switchesOf(without(request, parts.flat()));
  return [on ? `acpctl --node ${word(on)}` : "acpctl", command, ...given.map(word), ...options].join(" ");
}

/** The same requests for `curl`, with the key in a file. */
export function asCurl({ method, path, body, next }: ApiRequest & Pick<Action, "next">): string {
  const data = body === undefined ? "" : ` --json ${word(JSON.stringify(body))}`;
  return `curl -H @key -X ${method} http://127.0.0.1:9933${word(path)}${data}${next ? `\n${asCurl(next)}` : ""}`;
}
