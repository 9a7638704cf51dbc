//! Action buttons: they show the equivalent command, ask for confirmation, follow the job, and show why it failed.

import { Modal } from "@mantine/core";
import type { IconPower } from "@tabler/icons-react";
import { useCallback, useEffect, useRef, useState, useSyncExternalStore } from "react";
import { type Action, asCurl, type Consequence, may, NO_QUORUM, needsQuorum } from "../api/action";
import { get, refresh } from "../api/client";
import { type ApiResponse, connection } from "../api/connection";
import { useConnection, useNoQuorum } from "../api/live";
import { ApiError, inWords, isSavedAnyway } from "../api/problem";
import { hasField, withQuery } from "../api/request";
import { placeOn, toResource } from "../api/resource";
import type { Accepted, ErrorBody, Job, JobEvent, Remedy, Scope } from "../api/schema";
import { useAt } from "../lib/at";
import { remediesOf } from "../lib/remedies";
import { noteAction } from "../lib/script";
import { Cmd } from "./Cmd";
import { Remedies } from "./Remedies";

const ECHO_MS = 300;

let echoed: Action | undefined;
const listeners = new Set<() => void>();
let timer: number | undefined;
export function echo(action: Action | undefined): void {
  clearTimeout(timer);
  timer = window.setTimeout(
    () => {
      echoed = action;
      for (const listener of listeners) listener();
    },
    action ? ECHO_MS : 0,
  );
}
const subscribe = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};

/** Shows the command of the action under the pointer; `C` copies it, `Shift C` copies it as curl. */
export function CommandHint() {
  const action = useSyncExternalStore(subscribe, () => echoed);
  const [copied, setCopied] = useState("");
  useEffect(() => {
    setCopied("");
    if (!action) return;
    const copy = (event: KeyboardEvent) => {
      if (event.key.toLowerCase() !== "c" || event.ctrlKey || event.metaKey || event.altKey || isTyping(event)) return;
      const isCurl = event.shiftKey && !action.hasSecret;
      void navigator.clipboard?.writeText(isCurl ? asCurl(action) : action.command);
      setCopied(isCurl ? "copied as curl" : "copied");
    };
    addEventListener("keydown", copy);
    return () => removeEventListener("keydown", copy);
  }, [action]);
  if (!action) return null;
  return (
    <div className="echo" role="status">
      <span>{action.command}</span>
      <i>{copied || "C: copy"}</i>
      {!copied && !action.hasSecret && <i>Shift C: copy as curl</i>}
    </div>
  );
}

export const isTyping = (event: Event): boolean =>
  event.target instanceof HTMLElement &&
  (event.target.isContentEditable || !!event.target.closest("input, textarea, select, .xterm"));

/** Whether a dialog takes the key, also if the key has just closed it. */
export const isInDialog = (event: KeyboardEvent): boolean => {
  const dialog = ".mantine-Modal-content";
  return !!document.querySelector(dialog) || (event.target instanceof Element && !!event.target.closest(dialog));
};

export interface Run {
  busy: boolean;
  /** The current step of its job. */
  step: string;
  refused: string;
  /** The code of the refusal. */
  code?: ErrorBody["code"];
  /** Those of the refusal. */
  remedies: Remedy[];
  /** Removes the refusal. */
  clear: () => void;
  run: (action: Action) => Promise<void>;
}

const NOT_FOUND = 404;
/** Follows a job, on whichever node it is, until it has ended. */
export const followed = ({ href }: Accepted, tell: (job: Job) => void): Promise<void> =>
  new Promise((done, failed) => {
    let job: Job | undefined;
    const leave = connection.watch<JobEvent>(
      `${href}/watch`,
      (...[event, data]) => {
        if (event === "job") {
          job = data;
          if (job.state !== "paused") return tell(job);
          leave();
          return failed(new Error(job.error?.message));
        }
        const isForgotten = event === "problem" && data.status === NOT_FOUND;
        if (event !== "ended" && !isForgotten) return;
        leave();
        if (isForgotten)
          return failed(
            new Error("The node has no record of this job any more. Check whether the action was completed."),
          );
        if (data === "succeeded") done();
        else failed(new Error(job?.error?.message ?? `The job was ${data}.`));
      },
      () => {},
    );
  });

/** Time limit for creating disks, as in `acpctl replica promote`, and the pause between two checks. */
const [DISKS_MS, CHECK_MS] = [120_000, 500];
/** Waits until a node has applied the newest spec of a system. After the time limit, the next request reports what is wrong. */
async function settled({ system, node }: NonNullable<Action["after"]>): Promise<void> {
  for (
    const until = Date.now() + DISKS_MS;
    Date.now() < until;
    await new Promise((done) => setTimeout(done, CHECK_MS))
  ) {
    const found = await get("/v1/objects/{kind}/{object}", { kind: "system", object: system }).then(
      toResource<"system">,
      () => undefined,
    );
    const place = found?.node && found.node === (node ?? found.node) ? placeOn(found, found.node) : undefined;
    if (place && (place.status.observed ?? 0) >= found!.version && (place.state !== "creating" || place.reason)) return;
  }
}

/** Executes an action and what follows it, each until its job has ended. */
export async function perform(
  action: Action,
  tell: (job: Job) => void = () => {},
  isNoted = true,
): Promise<ApiResponse> {
  if (action.after) await settled(action.after);
  const path = action.isJob ? withQuery(action.path, "wait=false") : action.path;
  const answer = await connection
    .act(action.method, path, action.body)
    .catch((error) => {
      // Later steps of the script can need the object.
      if (isNoted && !action.isJob && isSavedAnyway(error)) noteAction(action);
      throw error;
    })
    .finally(refresh);
  if (hasField<Accepted>(answer.body, "job") && answer.body.job) await followed(answer.body, tell).finally(refresh);
  // Its command does what follows as well.
  if (isNoted) noteAction(action);
  action.onSuccess?.(answer.body);
  return action.next ? perform(action.next, tell, false) : answer;
}

/** Executes actions for a part of a page, which shows their progress and why one has failed. */
export function useRun(done?: (answer: ApiResponse) => void): Run {
  const [busy, setBusy] = useState(false);
  const [failure, setFailure] = useState<unknown>();
  const [job, setJob] = useState<Job>();
  const last = useRef(done);
  // Who has gone to another page is not called back.
  useEffect(() => {
    last.current = done;
    return () => {
      last.current = undefined;
    };
  });

  const run = useCallback(async (action: Action) => {
    setBusy(true);
    setFailure(undefined);
    try {
      const answer = await perform(action, setJob);
      last.current?.(answer);
    } catch (error) {
      setFailure(error);
    } finally {
      setJob(undefined);
      setBusy(false);
    }
  }, []);
  const problem = failure instanceof ApiError ? failure.problem : undefined;
  const remedies = remediesOf(problem ? [problem, ...(problem.plan?.obstacles ?? [])] : []);
  const clear = () => setFailure(undefined);
  return {
    busy,
    step: stepOf(job),
    refused: failure ? inWords(failure) : "",
    code: problem?.code,
    remedies,
    clear,
    run,
  };
}

/** Why an action has failed, with the remedies of the error. */
export const Refusal = ({ run: { refused, remedies, clear } }: { run: Run }) =>
  refused && (
    <>
      <span className="refused" role="alert">
        {refused}
      </span>
      <Remedies remedies={remedies} done={clear} />
    </>
  );

export const stepOf = (job?: Job): string => `${job?.step || "Working"}${job?.percent ? ` ${job.percent}%` : ""}`;

export const IN_THE_PAST = "This is the past. Press Esc to return to the present.";
export const lacking = (scope: Scope): string => `This needs the scope ${scope}.`;
/** Why the user cannot run an action now: a missing permission, or a lost quorum. */
export function useObstacle(): (action: Pick<Action, "scope" | "path" | "next">) => string | undefined {
  const { identity } = useConnection();
  const isLost = useNoQuorum();
  return (action) =>
    !may(identity?.scope, action.scope) ? lacking(action.scope) : isLost && needsQuorum(action) ? NO_QUORUM : undefined;
}

interface DoProps {
  action: Action;
  label?: React.ReactNode;
  /** Stands before the label. */
  icon?: typeof IconPower;
  look?: string;
  /** Why it is not possible now. */
  not?: string;
  done?: (answer: ApiResponse) => void;
  /** It is possible while the page shows the past. */
  inPast?: boolean;
  /** The dialog around it has told the consequence already. */
  isConfirmed?: boolean;
  /** It gets the focus when it appears. */
  isFirst?: boolean;
  /** The run that it shows, if others start it as well, like a keyboard shortcut. */
  shared?: Run;
}

export function ActionButton({
  action,
  label,
  icon: Icon,
  look = "",
  not,
  done,
  inPast,
  isConfirmed,
  isFirst,
  shared,
}: DoProps) {
  const own = useRun(done);
  const { busy, step, run } = shared ?? own;
  const [isAsked, setAsked] = useState(false);
  const obstacle = useObstacle()(action);
  const at = useAt();
  const why = at !== undefined && !inPast ? IN_THE_PAST : (obstacle ?? not);
  const icon = typeof label === "object" ? action.label : undefined;
  const hide = () => echo(undefined);
  useEffect(() => () => echo(undefined), []);
  return (
    <span>
      <button
        type="button"
        className={`btn ${look}`}
        disabled={busy || !!why}
        title={why ?? icon}
        aria-label={icon}
        aria-busy={busy}
        aria-haspopup={action.ask && !isConfirmed ? "dialog" : undefined}
        autoFocus={isFirst}
        data-autofocus={isFirst || undefined}
        onClick={() => (action.ask && !isConfirmed ? setAsked(true) : void run(action))}
        onPointerEnter={() => echo(action)}
        onPointerLeave={hide}
        onFocus={() => echo(action)}
        onBlur={hide}
      >
        {Icon && !busy && <Icon size={15} stroke={1.75} className="icon optional" />}
        {busy ? step : (label ?? action.label)}
      </button>
      {isAsked && (
        <Confirm
          {...action.ask!}
          command={action.command}
          label={action.label}
          yes={() => void run(action)}
          close={() => setAsked(false)}
        />
      )}
      <Refusal run={shared ?? own} />
    </span>
  );
}

interface ConfirmProps extends Consequence {
  label: string;
  command?: string;
  yes: () => void;
  close: () => void;
  children?: React.ReactNode;
  /** Whether everything that it asks for is there. */
  isReady?: boolean;
}

/** Tells the consequence of an action, and asks whether to go on. */
export function Confirm({ title, about, label, command, yes, close, children, isReady = true }: ConfirmProps) {
  return (
    <Modal opened onClose={close} title={<b>{title}</b>} size={460} centered>
      <div className="stack">
        <p className="s2 wrapped">{about}</p>
        {children}
        {command && <Cmd text={command} />}
        <div className="row">
          <button
            type="button"
            className="btn pri"
            data-autofocus={isReady || undefined}
            disabled={!isReady}
            onClick={() => {
              close();
              yes();
            }}
          >
            {label}
          </button>
          <button type="button" className="btn quiet" onClick={close}>
            Cancel
          </button>
        </div>
      </div>
    </Modal>
  );
}

/** A command to copy, for what only `acpctl` can do. */
export function Command({ text }: { text: string }) {
  const [copied, setCopied] = useState(false);
  const copy = () => navigator.clipboard?.writeText(text).then(() => setCopied(true));
  return (
    <div className="stack">
      <code className="cmd">{text}</code>
      <button type="button" className="btn s" onClick={copy}>
        {copied ? "Copied" : "Copy"}
      </button>
    </div>
  );
}
