//! Dialogs that ask for values before an action, with its effect and the equivalent command.

import { Input as Base, Menu, NativeSelect, TextInput } from "@mantine/core";
import { IconDots } from "@tabler/icons-react";
import { useId, useRef, useState } from "react";
import { type Action, may, NO_QUORUM } from "../api/action";
import type { ApiResponse } from "../api/connection";
import { useConnection, useNoQuorum } from "../api/live";
import { ActionButton, lacking, Refusal, useObstacle, useRun } from "../components/ActionButton";
import { Checkbox } from "../components/basics";
import { Cmd } from "../components/Cmd";
import { Dialog } from "../components/Dialog";
import { ErrorBoundary } from "../components/ErrorBoundary";
import { overtaken, type Typed } from "../lib/spec";
import type { Choice } from "./choices";

export interface Field {
  label: string;
  value?: string | null;
  hint?: string;
  /** One of these has to be chosen; `many`: any of them, separated by commas. */
  choices?: readonly (string | Choice)[];
  many?: boolean;
  /** It may have several lines. */
  lines?: boolean;
  /** Its text is hidden. */
  isSecret?: boolean;
  /** Whether it is asked for at all, by what the others say. */
  only?: (values: Record<string, string>) => boolean;
}
export interface Question<Name extends string = string> {
  title: string;
  about?: React.ReactNode | ((values: Record<string, string>) => React.ReactNode);
  fields?: Record<Name, Field>;
  /** What would be done; a text: what is missing or wrong. */
  make(values: Record<Name, string>): Action | string;
  /** Shows the effect of the values below the fields. */
  preview?(values: Record<Name, string>): React.ReactNode;
  danger?: boolean;
  /** Needs no quorum, whatever is typed. */
  isLocal?: boolean;
}
/** What the browser keeps as a file; why it cannot, a page of its own says. */
export interface Download {
  title: string;
  href: string;
  command: string;
}
/** An item of a menu that opens a dialog of its own. */
export interface Opener {
  title: string;
  danger?: boolean;
  /** Why it is not possible now. */
  not?: string;
  dialog: (close: () => void) => React.ReactNode;
}
/** Checks the names of a question's fields where it is written. */
export const ask = <Name extends string>(question: Question<Name>): Question => question as Question;
/** Why a question leads to nothing now, as far as its fields tell before anybody has typed: a missing permission, or a lost quorum. */
function useHindrance(): (question: Question) => string | undefined {
  const obstacle = useObstacle();
  const isLost = useNoQuorum();
  const scope = useConnection().identity?.scope;
  return (question) => {
    if (may(scope, "admin") && !isLost) return undefined;
    const values = Object.entries(question.fields ?? {}).map(([name, field]) => [name, field.value ?? ""]);
    const made = question.make(Object.fromEntries(values));
    if (typeof made !== "string") return obstacle(made);
    // Actions that only need the scope operate have nothing to type.
    return !may(scope, "write") ? lacking("write") : isLost && !question.isLocal ? NO_QUORUM : undefined;
  };
}
/** Buttons that change something are left out for keys that can only read. */
const useIsReader = (): boolean => !may(useConnection().identity?.scope, "operate");
export const YES_NO = ["yes", "no"] as const;
export const listOf = (text: string): string[] =>
  text
    .split(",")
    .map((one) => one.trim())
    .filter(Boolean);

interface Props {
  question: Question;
  close: () => void;
  done?: (answer: ApiResponse) => void;
  /** It stands in the page instead of a dialog. */
  isInline?: boolean;
}

export function Form({ question, close, done, isInline }: Props) {
  const [typed, setTyped] = useState<Record<string, Typed>>({});
  const fields = Object.entries(question.fields ?? {});
  const values = Object.fromEntries(fields.map(([name, field]) => [name, typed[name]?.text ?? field.value ?? ""]));
  const run = useRun((answer) => {
    done?.(answer);
    close();
  });
  const begun = useRef<Action>(undefined);
  // As soon as the object has changed, there would be nothing to do any more; the button stays until the answer is there.
  const next = question.make(values);
  const made = (run.busy && begun.current) || next;
  if (typeof made !== "string") begun.current = made;
  const set = (name: string, text: string) =>
    setTyped((now) => ({ ...now, [name]: { text, over: now[name]?.over ?? question.fields?.[name]?.value ?? "" } }));
  const about = typeof question.about === "function" ? question.about(values) : question.about;
  const obstacle = useObstacle();
  const [other, theirs] = overtaken(fields, typed) ?? [];
  const cancel = isInline && (
    <button type="button" className="btn quiet" onClick={close}>
      Cancel
    </button>
  );
  const onKey = (event: React.KeyboardEvent<HTMLElement>) => {
    if (
      event.key !== "Enter" ||
      !(event.target instanceof HTMLInputElement) ||
      !event.currentTarget.contains(event.target) ||
      !["text", "password"].includes(event.target.type)
    )
      return;
    event.currentTarget.querySelector<HTMLElement>(".btn.pri")?.click();
  };
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: handles the keys of the fields inside
    <div className="stack" onKeyDown={onKey}>
      {about && <div className="s2">{about}</div>}
      {fields
        .filter(([, { only }]) => !only || only(values))
        .map(([name, field], at) => (
          <Input key={name} field={field} value={values[name]!} set={(value) => set(name, value)} isFirst={!at} />
        ))}
      {question.preview?.(values)}
      {other && (
        <p className="warn small wrapped">
          Somebody else changed “{theirs?.label}” to: {theirs?.value || "nothing"}.{" "}
          <button
            type="button"
            className="btn s"
            onClick={() => setTyped((now) => ({ ...now, [other]: { ...now[other]!, over: theirs?.value ?? "" } }))}
          >
            Keep my value
          </button>
        </p>
      )}
      {typeof made === "string" ? (
        <>
          <div className="row">
            <button type="button" className="btn pri" disabled>
              {question.title}
            </button>
            {cancel}
          </div>
          <p className="s2 small">{made}</p>
          <Refusal run={run} />
        </>
      ) : (
        <>
          <Cmd text={made.command} />
          <div className="row top-aligned">
            <ActionButton
              action={made}
              look={question.danger ? "danger" : "pri"}
              isConfirmed
              not={run.busy ? undefined : other && "Somebody else changed this object."}
              shared={run}
            />
            {cancel}
          </div>
          {!run.busy && obstacle(made) && <p className="s2 small">{obstacle(made)}</p>}
        </>
      )}
    </div>
  );
}

/** A text of several lines. */
export function Lines({
  label,
  hint,
  value,
  set,
}: {
  label: string;
  hint?: string;
  value: string;
  set: (value: string) => void;
}) {
  const id = useId();
  return (
    <Base.Wrapper id={id} label={label}>
      <Base
        component="textarea"
        id={id}
        className="many-lines"
        rows={4}
        placeholder={hint}
        value={value}
        onChange={(event) => set(event.currentTarget.value)}
        autoComplete="off"
        spellCheck={false}
      />
    </Base.Wrapper>
  );
}

function Input({
  field: { label, hint, choices, many, lines, isSecret },
  value,
  set,
  isFirst,
}: {
  field: Field;
  value: string;
  set: (value: string) => void;
  isFirst: boolean;
}) {
  if (choices === YES_NO)
    return (
      <label className="row">
        <Checkbox checked={value === "yes"} change={() => set(value === "yes" ? "no" : "yes")} /> {label}
      </label>
    );
  if (many) {
    const chosen = listOf(value);
    const all = choices!.map((one) => (typeof one === "string" ? one : one.value));
    return (
      <fieldset className="many">
        <legend>{label}</legend>
        {all.map((one) => (
          <label key={one} className="row">
            <Checkbox
              checked={chosen.includes(one)}
              change={() => set(all.filter((other) => (other === one) !== chosen.includes(other)).join(","))}
            />{" "}
            {one}
          </label>
        ))}
        {hint && <small className="s3 small">{hint}</small>}
      </fieldset>
    );
  }
  if (lines) return <Lines label={label} hint={hint} value={value} set={set} />;
  if (choices)
    return (
      <NativeSelect label={label} value={value} onChange={(event) => set(event.target.value)} data={[...choices]} />
    );
  return (
    <TextInput
      type={isSecret ? "password" : "text"}
      data-autofocus={isFirst || undefined}
      label={label}
      placeholder={hint}
      value={value}
      onChange={(event) => set(event.target.value)}
      autoComplete={isSecret ? "new-password" : "off"}
      spellCheck={false}
    />
  );
}

export function FormDialog({ question, close, done }: Props) {
  return (
    <ErrorBoundary part="The dialog" isOver close={close}>
      <Dialog onClose={close} title={<b>{question.title}</b>} size={460} centered>
        <Form question={question} close={close} done={done} />
      </Dialog>
    </ErrorBoundary>
  );
}

/** The three dots: all that is done more seldom. */
export function More({
  questions,
  label,
  look = "",
  opensUp,
  done,
}: {
  questions: (Question | Opener | Download | false | undefined)[];
  /** The text of the button, instead of the dots. */
  label?: string;
  look?: string;
  opensUp?: boolean;
  done?: (answer: ApiResponse) => void;
}) {
  const [title, setTitle] = useState<string>();
  const isReader = useIsReader();
  const all = questions.filter((one) => !!one).filter((one) => !isReader || "href" in one);
  const hindranceOf = useHindrance();
  const hindrance = (one: Question | Opener) => ("dialog" in one ? one.not : hindranceOf(one));
  const chosen = all.find((one) => one.title === title);
  const close = () => setTitle(undefined);
  if (!all.length) return null;
  return (
    <>
      <Menu position={opensUp ? "top-end" : "bottom-end"} middlewares={{ flip: true, shift: true, size: true }}>
        <Menu.Target>
          <button type="button" className={`btn ${look}`} aria-label={label ?? "More"}>
            {label ?? <IconDots size={15} stroke={1.75} />}
          </button>
        </Menu.Target>
        <Menu.Dropdown>
          {all.map((one) =>
            "href" in one ? (
              <Menu.Item key={one.title} component="a" href={one.href} target="_blank" title={one.command}>
                {one.title}
              </Menu.Item>
            ) : (
              <Menu.Item
                key={one.title}
                className={one.danger ? "danger" : undefined}
                aria-haspopup="dialog"
                onClick={() => setTitle(one.title)}
                disabled={!!hindrance(one)}
                title={hindrance(one)}
              >
                {one.title}
              </Menu.Item>
            ),
          )}
        </Menu.Dropdown>
      </Menu>
      {chosen && "make" in chosen && <FormDialog question={chosen} close={close} done={done} />}
      {chosen && "dialog" in chosen && chosen.dialog(close)}
    </>
  );
}

/** A button that asks first. */
export function FormButton({
  question,
  look = "",
  children,
  done,
}: {
  question: Question;
  look?: string;
  children?: React.ReactNode;
  done?: (answer: ApiResponse) => void;
}) {
  const [isOpen, setOpen] = useState(false);
  const why = useHindrance()(question);
  if (useIsReader()) return children;
  return (
    <>
      <button
        type="button"
        className={`btn ${look}`}
        aria-haspopup="dialog"
        onClick={() => setOpen(true)}
        disabled={!!why}
        title={why}
      >
        {children ?? question.title}
      </button>
      {isOpen && <FormDialog question={question} close={() => setOpen(false)} done={done} />}
    </>
  );
}
