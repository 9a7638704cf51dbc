//! An action: label, request, equivalent `acpctl` command, and consequence.

import { type JsonObject, switchesOf, word } from "../lib/spec";
import type { ApiRequest, BodyOf, Exact, QueryOf } from "./request";
import type { operations, Scope, UserScope } from "./schema";
import { VERBS } from "./verbs";

export interface Action extends ApiRequest {
  label: string;
  /** The `acpctl` command that does the same. */
  command: string;

  /** The scope that a key needs for it. */
  scope: Scope;
  /** It starts a job, whose progress is shown. */
  isJob?: boolean;
  /** The request that follows as soon as this one is done. */
  next?: Action;
  /** It waits until this node, or without one the node of this system, has created its disks. */
  after?: { system: string; node?: string };

  /** What it interrupts or destroys. Buttons, menus, bulk actions and the search ask for confirmation if it is given. */
  ask?: Consequence;
}
export interface Consequence {
  title: string;
  about: string;
}

export const SCOPES: UserScope[] = ["read", "operate", "write", "admin"];
export const rankOf = (scope: Scope | null | undefined): number => SCOPES.indexOf(scope as UserScope);
export const may = (scope: Scope | null | undefined, needed: Scope): boolean => rankOf(scope) >= rankOf(needed);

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
  const { method, path, scope, command, words, isJob } = VERBS[id];
  const request: JsonObject = fields;
  const isGiven = (taken: string[]) =>
    Object.fromEntries(
      Object.entries(request).filter(([field, value]) => value !== undefined && !taken.includes(field)),
    );
  const filled = path.replace(/\{(\w+)\}/g, (_, field: string) => at(String(request[field])));
  const body = isGiven([...path.matchAll(/\{(\w+)\}/g)].map((match) => match[1]!));
  const named = words.map((word) =>
    word
      .split("/")
      .map((field) => request[field])
      .join("/"),
  );
  return {
    label,
    method,
    path: on ? filled.replace("/v1", `/v1/nodes/${at(on)}`) : filled,
    body: method === "POST" ? body : undefined,
    scope,
    isJob,
    command: [
      on ? `acpctl --node ${word(on)}` : "acpctl",
      command,
      ...named.map(word),
      ...switchesOf(isGiven(words.flatMap((word) => word.split("/")))),
    ].join(" "),
  };
}

/** The same requests for `curl`, with the key in a file. */
export function asCurl({ method, path, body, next }: Action): string {
  const data = body === undefined ? "" : ` --json ${word(JSON.stringify(body))}`;
  return `curl -H @key -X ${method} http://127.0.0.1:9933${word(path)}${data}${next ? `\n${asCurl(next)}` : ""}`;
}
