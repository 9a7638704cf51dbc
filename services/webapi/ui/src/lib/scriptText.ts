//! Writes the steps of `script.ts` as a shell script or as YAML. It is loaded on demand.

import { type Step, subjectOf } from "./script";
import { isParts, merged } from "./spec";
import { toYaml } from "./yaml";

export type Form = "shell" | "curl" | "yaml";

/** Names of created objects that several commands mention become variables. */
function variables(commands: string[]): [variable: string, name: string][] {
  const found: [string, string][] = [];
  for (const command of commands) {
    const [kind, name] = subjectOf(command, "create")?.split(" ") ?? [];
    // The argument of `snapshot create` is a system.
    if (!kind || kind === "snapshot" || !name || !/^[a-z][\w-]*$/.test(name) || found.some((one) => one[1] === name))
      continue;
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
      `${isNew ? "" : "# Changed fields of an existing object\n"}${toYaml({ kind, name, spec }).trimEnd()}`,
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
