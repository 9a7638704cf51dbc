//! An action: label, request, equivalent `acpctl` command, and consequence.

import { switchesOf, word } from "../lib/spec";
import type { Method } from "./connection";
import type { Json } from "./shapes";
import verbs from "./verbs.json";

export interface Action {
  label: string;
  /** The `acpctl` command that does the same. */
  command: string;
  method: Method;
  path: string;
  body?: Json;
  /** The scope that a key needs for it. */
  scope: Scope;
  /** It starts a job, whose progress is shown. */
  isJob?: boolean;
  /** The request that follows as soon as this one is done. */
  next?: Action;
  /** It waits until this node, or without one the node of this system, has created its disks. */
  after?: { system: string; node?: string };
  /** Text before its error, if the request before it has changed something already. */
  onFailure?: string;
  /** What it interrupts or destroys. Buttons, menus, bulk actions and the search ask for confirmation if it is given. */
  ask?: Consequence;
}
export interface Consequence {
  title: string;
  about: string;
}
export type Scope = "read" | "operate" | "write" | "admin";
export const SCOPES: Scope[] = ["read", "operate", "write", "admin"];
export const may = (scope: string | undefined, needed: Scope): boolean =>
  SCOPES.indexOf(scope as Scope) >= SCOPES.indexOf(needed);

const at = encodeURIComponent;

/** A verb of `interface!`: `request` has the fields of its request. `on`: the node that executes it. */
export function act(id: keyof typeof verbs, label: string, request: Json, on?: string): Action {
  const { method, path, scope, command, words, isJob } = verbs[id];
  const isGiven = (taken: string[]) =>
    Object.fromEntries(
      Object.entries(request).filter(([field, value]) => value !== undefined && !taken.includes(field)),
    );
  const filled = path.replace(/\{(\w+)\}/g, (_, field: string) => at(request[field]));
  const body = isGiven([...path.matchAll(/\{(\w+)\}/g)].map((match) => match[1]!));
  const named = words.map((word) =>
    word
      .split("/")
      .map((field) => request[field])
      .join("/"),
  );
  return {
    label,
    method: method as Method,
    path: on ? filled.replace("/v1", `/v1/nodes/${at(on)}`) : filled,
    body: method === "POST" ? body : undefined,
    scope: scope as Scope,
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
