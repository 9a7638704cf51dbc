//! What the user has changed in this tab, as commands that can be run again. It never leaves the browser.

import { type Action, asCurl } from "../api/action";
import { hasField } from "../api/request";
import type { NewSystem, SystemSpec } from "../api/schema";
import { upper } from "./format";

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
  if (action.hasSecret || hasSecret(action)) return;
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

export function declarationOf({ method, body, command }: Action): Step["declared"] {
  const [program, kind = ""] = command.split(" ");
  if (program !== "acpctl") return undefined;
  if (method === "POST" && hasField<NewSystem>(body, "spec"))
    return { kind, name: body.name, isNew: true, spec: body.spec };
  const name = subjectOf(command, "set")?.split(" ")[1];
  return method === "PATCH" && name ? { kind, name, isNew: false, spec: body } : undefined;
}

export const subjectOf = (command: string, verb: string): string | undefined =>
  new RegExp(`^acpctl (?:--yes )?(\\S+) ${verb} (?:--force )?(\\S+)`).exec(command)?.slice(1).join(" ");

const mentions = ({ command }: Step, name = ""): boolean =>
  command.split(/[\s,=]/).some((one) => one === name || one.split("/").includes(name));

/** What was created and deleted again is left out, and so is what only makes sense in this cluster. */
export function withStep(before: Step[], step: Step): Step[] {
  if (/ event undo | job cancel | session end | trash purge /.test(step.command))
    return [...before, { ...step, omitted: "only for this cluster" }];
  const undeleted = /^acpctl undelete (\S+)/.exec(step.command)?.[1];
  // The steps that created and deleted it are needed again.
  const isNeeded = (one: Step) => /^(deleted again|created here)$/.test(one.omitted ?? "") && mentions(one, undeleted);
  if (undeleted) return [...before.map((one) => (isNeeded(one) ? { ...one, omitted: undefined } : one)), step];
  const deleted = subjectOf(step.command, "delete");
  const begin = deleted ? before.findLastIndex((one) => subjectOf(one.command, "create") === deleted) : -1;
  if (begin < 0) return [...before, step];
  const name = deleted!.split(" ")[1]!;
  return [
    ...before.map((one, at) => (at >= begin && mentions(one, name) ? { ...one, omitted: "deleted again" } : one)),
    { ...step, omitted: "created here" },
  ];
}

const VERBS =
  /^(?:create|delete|start|stop|restart|shutdown|pause|resume|reset|move|rename|clone|drain|undrain|park|unpark)$/;
/** `Create network stage`. */
export function titleOf({ command, label }: Step): string {
  const [, kind = "", verb = "", name = ""] =
    /^acpctl (?:--yes |--node \S+ )*(\S+) (\S+) (?:--force )?(\w\S*)/.exec(command) ?? [];
  const fields = new Set(
    [...command.slice(command.indexOf(" set ")).matchAll(/ --(?:unset )?([a-z-]+)/g)].map((match) => match[1]),
  );
  if (kind === "snapshot" && verb !== "delete") return `${upper(verb)} snapshot of ${name}`;
  if (verb === "set") return `Change ${kind} ${name}${fields.size ? `: ${[...fields].join(", ")}` : ""}`;
  return VERBS.test(verb) ? `${upper(verb)} ${kind} ${name}` : label;
}
