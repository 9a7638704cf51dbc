//! What the user has changed in this tab, as commands that can be run again. It never leaves the browser.

import { type Action, asCurl } from "../api/action";
import { hasField } from "../api/request";
import type { NewSystem, SystemSpec } from "../api/schema";
import { merged } from "./events";
import { upper } from "./format";
import { isParts } from "./spec";
import { yaml } from "./yaml";

export interface Step {
  ms: number;
  /** `Create`, as its button says. */
  label: string;
  command: string;
  curl: string;
  /** The declared object: the spec of a new one, or the changed fields. */
  declared?: { kind: string; name: string; isNew: boolean; spec: unknown };
  /** Why it is left out unless somebody ticks it. */
  omitted?: string;
}

const PLACE = "acp.script";
const STEPS_MAX = 500;
const listeners = new Set<() => void>();
let steps: Step[] | undefined;

export const subscribeSteps = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};
export function stepsNow(): Step[] {
  try {
    steps ??= JSON.parse(sessionStorage.getItem(PLACE) ?? "[]") as Step[];
  } catch {
    steps = [];
  }
  return steps;
}
function keep(next: Step[]): void {
  steps = next.slice(-STEPS_MAX);
  try {
    sessionStorage.setItem(PLACE, JSON.stringify(steps));
  } catch {
    // Without room in the tab's storage, the steps last until the page is loaded again.
  }
  for (const listener of listeners) listener();
}
export const forgetSteps = (): void => keep([]);

const SECRET = /"[^"]*(password|secret|private|token|login)[^"]*":/i;
/** Whether a request has a secret: by the name of a field, or in the variables and files of a container. */
export function hasSecret({ body }: Action): boolean {
  const spec = hasField<NewSystem>(body, "spec") ? body.spec : body;
  const container = hasField<SystemSpec>(spec, "container") ? spec.container : undefined;
  return !!(container?.env || container?.files) || SECRET.test(JSON.stringify(body ?? ""));
}

/** Notes an action that was successful. */
export function noteAction(action: Action, now = Date.now()): void {
  // Secrets are never kept.
  if (hasSecret(action)) return;
  keep(
    withStep(stepsNow(), {
      ms: now,
      label: action.label,
      command: action.command,
      curl: asCurl(action),
      declared: declarationOf(action),
    }),
  );
}

export function declarationOf({ method, path, body, command }: Action): Step["declared"] {
  const [, kind = ""] = command.split(" ");
  if (method === "POST" && hasField<NewSystem>(body, "spec"))
    return { kind, name: body.name, isNew: true, spec: body.spec };
  const name = subjectOf(command, "set")?.split(" ")[1];
  return method === "PATCH" && path.startsWith("/v1/objects/") && name
    ? { kind, name, isNew: false, spec: body }
    : undefined;
}

const subjectOf = (command: string, verb: string): string | undefined =>
  new RegExp(`^acpctl (?:--yes )?(\\S+) ${verb} (?:--force )?(\\S+)`).exec(command)?.slice(1).join(" ");

/** What was created and deleted again is left out, and so is what only makes sense in this cluster. */
export function withStep(before: Step[], step: Step): Step[] {
  if (/ event undo | job cancel | session end /.test(step.command))
    return [...before, { ...step, omitted: "only for this cluster" }];
  const deleted = subjectOf(step.command, "delete");
  const begin = deleted ? before.findLastIndex((one) => subjectOf(one.command, "create") === deleted) : -1;
  if (begin < 0) return [...before, step];
  const name = deleted!.split(" ")[1]!;
  const isOf = (one: Step) => one.command.split(/[\s,=/]/).includes(name);
  return [
    ...before.map((one, at) => (at >= begin && isOf(one) ? { ...one, omitted: "deleted again" } : one)),
    { ...step, omitted: "created here" },
  ];
}

const VERBS =
  /^(?:create|delete|start|stop|restart|shutdown|pause|resume|reset|move|snapshot|rename|clone|revert|drain|undrain|park|unpark)$/;
/** `Create network stage`. */
export function titleOf({ command, label }: Step): string {
  const [, kind = "", verb = "", name = ""] =
    /^acpctl (?:--yes |--node \S+ )*(\S+) (\S+) (?:--force )?(\w\S*)/.exec(command) ?? [];
  const fields = new Set(
    [...command.slice(command.indexOf(" set ")).matchAll(/ --(?:unset )?([a-z-]+)/g)].map((match) => match[1]),
  );
  if (verb === "set") return `Change ${kind} ${name}${fields.size ? `: ${[...fields].join(", ")}` : ""}`;
  return VERBS.test(verb) ? `${upper(verb)} ${kind} ${name}` : label;
}

export type Form = "shell" | "curl" | "yaml";

/** Names of created objects that several commands mention become variables. */
function variables(commands: string[]): [variable: string, name: string][] {
  const found: [string, string][] = [];
  for (const command of commands) {
    const [kind, name] = subjectOf(command, "create")?.split(" ") ?? [];
    if (!kind || !name || !/^[a-z][\w-]*$/.test(name) || found.some((one) => one[1] === name)) continue;
    if (commands.filter((one) => mentions(name).test(one)).length < 2) continue;
    const alike = found.filter(([variable]) => variable.replace(/_\d+$/, "") === kind).length;
    found.push([alike ? `${kind}_${alike + 1}` : kind, name]);
  }
  return found;
}
/** After the verb, as a word of its own. */
const mentions = (name: string): RegExp =>
  new RegExp(`(?<=^acpctl (?:--\\S+ )*\\S+ \\S+ (?:.*[\\s,=/@])?)${name}(?![\\w.-])`, "g");

/** One merge patch for two: what they take away stays `null`. */
const combined = (first: unknown, second: unknown): unknown =>
  isParts(first) && isParts(second)
    ? {
        ...first,
        ...Object.fromEntries(Object.entries(second).map(([field, value]) => [field, combined(first[field], value)])),
      }
    : second;

/** The objects that the steps declare, in the format of `acpctl -o yaml`. Commands that declare nothing are comments. */
function objectsOf(steps: Step[]): string {
  const objects = new Map<string, NonNullable<Step["declared"]>>();
  const others: string[] = [];
  for (const { declared, command } of steps) {
    if (!declared) others.push(command);
    else {
      const key = `${declared.kind} ${declared.name}`;
      const known = objects.get(key);
      objects.set(
        key,
        known
          ? { ...known, spec: known.isNew ? merged(known.spec, declared.spec) : combined(known.spec, declared.spec) }
          : declared,
      );
    }
  }
  const written = [...objects.values()].map(
    ({ kind, name, isNew, spec }) =>
      `${isNew ? "" : "# Changed fields of an existing object\n"}${yaml({ kind, name, spec }).trimStart()}`,
  );
  const comments = others.length
    ? [
        ["# Not part of the configuration:", ...others.map((command) => `# ${command.replaceAll("\n", "\n# ")}`)].join(
          "\n",
        ),
      ]
    : [];
  return [...written, ...comments].join("\n---\n");
}

/** `marked`: the step whose lines are looked for in the script. */
export function linesOf(marked: Step | undefined, script: string, form: Form): Set<string> {
  if (!marked || form === "yaml") return new Set();
  const written = new Set(script.split("\n"));
  const values = [...written].flatMap((line) => /^(\w+)=(\S+)$/.exec(line)?.slice(1) ?? []);
  let command = marked.command;
  for (let at = 0; at < values.length; at += 2) command = command.replace(mentions(values[at + 1]!), `$${values[at]}`);
  return new Set((form === "curl" ? marked.curl : written.has(command) ? command : marked.command).split("\n"));
}

export function scriptOf(steps: Step[], form: Form): string {
  if (form === "yaml") return objectsOf(steps);
  const head = ["#!/bin/sh", "set -eu"];
  if (form === "curl")
    return [
      ...head,
      "# The file `key` contains: Authorization: Bearer acpk...",
      "",
      ...steps.map((step) => step.curl),
    ].join("\n");
  // The command that creates a system also starts it; the request does not.
  const isStarted = (name: string | undefined) =>
    !!name && steps.some(({ command }) => subjectOf(command, "create") === name && command.endsWith(" --start"));
  const commands = steps.map((step) => step.command).filter((command) => !isStarted(subjectOf(command, "start")));
  const names = variables(commands);
  const written = commands.map((command) =>
    command.includes("'")
      ? command
      : names.reduce((line, [variable, name]) => line.replace(mentions(name), `$${variable}`), command),
  );
  return [...head, ...names.map(([variable, name]) => `${variable}=${name}`), "", ...written].join("\n");
}
