//! The controls for single values and for lists of them.

import "@mantine/core/styles/Combobox.css";
import "@mantine/core/styles/Pill.css";
import "@mantine/core/styles/PillsInput.css";

import { Autocomplete, Input, InputBase, NativeSelect, TagsInput, TextInput } from "@mantine/core";
import { use, useId, useRef, useState } from "react";
import { may } from "../api/action";
import { kindInfo } from "../api/document";
import { useConnection } from "../api/live";
import { useResources } from "../api/resources";
import type { Kind } from "../api/schema";
import { Said } from "../components/basics";
import { type ControlProps, FormContext, useError } from "./context";
import type { FieldOf } from "./fields";
import { readNumber, showNumber } from "./values";

/** Options that a list shows at once. Typing finds the others. */
const OPTIONS_MAX = 50;
const PLAIN = { autoComplete: "off", spellCheck: false };
const LIST = { limit: OPTIONS_MAX, openOnFocus: false, withScrollArea: false, maxDropdownHeight: 220 };
const EXAMPLES = { size: "20 GiB", seconds: "30s, 5m, 2h or 1d", milliseconds: "30s, 5m, 2h or 1d" };

/** Label, description and error of a control. */
function useLabels({ field, pointer }: ControlProps) {
  const error = useError(pointer);
  return {
    label: field.title,
    description: field.description ? <Said text={field.description} /> : undefined,
    error: error && <Said text={error} />,
    disabled: use(FormContext).isEdit && field.isImmutable,
    "aria-required": field.isRequired || undefined,
  };
}

/** The text of a value. It stays as it was typed while it means that value. */
function useText({ field, value, set }: ControlProps): [string, (text: string) => void] {
  const [typed, setTyped] = useState<string>();
  const read = (text: string) => (!text ? undefined : field.type === "integer" ? readNumber(text, field.format) : text);
  const shown = value ?? field.default ?? "";
  const written = typeof shown === "number" ? showNumber(shown, field.format) : String(shown);
  const change = (text: string) => {
    setTyped(text);
    set(read(text));
  };
  return [typed !== undefined && read(typed) === value ? typed : written, change];
}

export function TextControl(props: ControlProps) {
  const { format, isSecret } = props.field;
  const [text, setText] = useText(props);
  const [isShown, setShown] = useState(false);
  const labels = useLabels(props);
  const suggestions = use(FormContext).featured[props.pointer];
  const isHidden = isSecret && !isShown;
  const area = useRef<HTMLTextAreaElement>(null);
  // A parser names the line after the last one if the text ends too early.
  const named = /\b(?:line |at L)(\d+)/.exec(useError(props.pointer) || "")?.[1];
  const line = named && String(Math.min(Number(named), text.split("\n").length));
  const toggle = (
    <button type="button" className="btn" onClick={() => setShown(!isShown)}>
      {isShown ? "Hide" : "Show"}
    </button>
  );
  const common = { ...PLAIN, ...labels, value: text, inputContainer: isSecret ? beside(toggle) : undefined };
  if (suggestions?.length && !isSecret)
    return <Autocomplete {...common} {...LIST} data={suggestions} onChange={setText} />;
  const lineButton = (
    <button type="button" className="btn s" onClick={() => selectLine(area.current!, Number(line))}>
      Go to line {line}
    </button>
  );
  // An input would drop the line breaks of a pasted key.
  if (format === "multiline" || text.includes("\n"))
    return (
      <InputBase
        {...common}
        inputContainer={common.inputContainer ?? below(line && lineButton)}
        ref={area}
        component="textarea"
        multiline
        className={isHidden ? "many-lines masked" : "many-lines"}
        rows={3}
        onChange={(event) => setText(event.currentTarget.value)}
      />
    );
  return (
    <TextInput
      {...common}
      type={isHidden ? "password" : format === "time" ? "datetime-local" : "text"}
      autoComplete={isSecret ? "new-password" : "off"}
      placeholder={format && format !== "time" ? `like ${EXAMPLES[format]}` : undefined}
      onChange={(event) => setText(event.target.value)}
    />
  );
}

/** Marks a line, counted from 1, and scrolls to it. */
function selectLine(area: HTMLTextAreaElement, number: number): void {
  const lines = area.value.split("\n");
  const end = lines.slice(0, number).join("\n").length;
  area.focus();
  area.setSelectionRange(end - (lines[number - 1]?.length ?? 0), end);
  area.scrollTop = (area.scrollHeight * number) / lines.length - area.clientHeight / 2;
}

const below = (button: React.ReactNode) => (input: React.ReactNode) => (
  <>
    {input}
    {button}
  </>
);

/** Puts a button beside an input. */
const beside = (button: React.ReactNode) => (input: React.ReactNode) => (
  <div className="row with-button">
    {input}
    {button}
  </div>
);

/** The names of all objects of a kind, and the button that creates another one. */
function useReference(kind: Kind, created: (name: string) => void) {
  const { resources } = useResources(kind);
  const { createNew } = use(FormContext);
  const scope = useConnection().identity?.scope;
  const create = kindInfo(kind)?.create;
  const button = create && may(scope, create.scope) && (
    <button type="button" className="btn" title={`New ${kind}`} onClick={() => createNew(kind, created)}>
      New…
    </button>
  );
  return { ...LIST, data: [...new Set(resources.map((one) => one.name))], inputContainer: beside(button) };
}

/** A searchable list of all objects of a kind. */
export function ReferenceControl({ kind, ...props }: ControlProps & { kind: Kind }) {
  const [text, setText] = useText(props);
  const labels = useLabels(props);
  const list = useReference(kind, setText);
  // With a complete name in the field, the list would offer nothing else.
  const filter = list.data.includes(text) ? () => optionsOf(list.data) : undefined;
  return (
    <Autocomplete
      {...PLAIN}
      {...labels}
      {...list}
      inputContainer={labels.disabled ? undefined : list.inputContainer}
      filter={filter}
      value={text}
      onChange={setText}
    />
  );
}
const optionsOf = (names: string[]) => names.slice(0, OPTIONS_MAX).map((value) => ({ value, label: value }));

const textsOf = (value: unknown): string[] => (Array.isArray(value) ? value.map(String) : []);

export function ReferencesControl({ kind, ...props }: ControlProps & { kind: Kind }) {
  const list = useReference(kind, (name) => props.set([...textsOf(props.value), name]));
  return <TextsControl {...props} list={list} />;
}

/** A list of texts. Enter ends one, so that it can contain commas. */
export function TextsControl({ list, ...props }: ControlProps & { list?: ReturnType<typeof useReference> }) {
  return (
    <TagsInput
      {...PLAIN}
      {...useLabels(props)}
      {...list}
      // An open list would take Esc, also if it is empty.
      openOnFocus={false}
      className="many-values"
      splitChars={[]}
      allowDuplicates={!list}
      value={textsOf(props.value)}
      onChange={(texts) => props.set(texts.length ? texts : undefined)}
    />
  );
}

export function ChoiceControl(props: ControlProps<FieldOf<"choice" | "boolean">>) {
  const { field, value, set } = props;
  const all = field.type === "choice" ? field.choices : [true, false];
  const options = all.map((one) => ({ value: String(one), label: one === true ? "yes" : one || "no" }));
  const none = field.default === undefined ? [{ value: "", label: field.isRequired ? "select one" : "default" }] : [];
  return (
    <NativeSelect
      {...useLabels(props)}
      data={[...none, ...options]}
      value={String(value ?? field.default ?? "")}
      onChange={(event) => set(all.find((one) => String(one) === event.target.value))}
    />
  );
}

export function ChoicesControl({ choices, ...props }: ControlProps & { choices: string[] }) {
  const { label, description, error, disabled } = useLabels(props);
  const chosen = textsOf(props.value);
  const toggle = (choice: string) => {
    const next = choices.filter((one) => (one === choice) !== chosen.includes(one));
    props.set(next.length ? next : undefined);
  };
  return (
    <fieldset className="choices" disabled={disabled}>
      <legend>{label}</legend>
      {description && <Input.Description>{description}</Input.Description>}
      <div className="row wrap">
        {choices.map((one) => (
          <label key={one} className="row">
            <input
              type="checkbox"
              className="tick"
              aria-invalid={!!error}
              checked={chosen.includes(one)}
              onChange={() => toggle(one)}
            />
            {one}
          </label>
        ))}
      </div>
      {error && <Input.Error>{error}</Input.Error>}
    </fieldset>
  );
}

export function BooleanControl(props: ControlProps) {
  const { label, description, error, disabled } = useLabels(props);
  const id = useId();
  const byDefault = props.field.default ?? false;
  return (
    <div className="switch">
      <label className="row">
        <input
          type="checkbox"
          className="tick"
          disabled={disabled}
          aria-invalid={!!error}
          aria-describedby={id}
          checked={(props.value ?? byDefault) === true}
          onChange={({ target }) => props.set(target.checked)}
        />
        {label}
      </label>
      <div id={id}>
        {description && <Input.Description>{description}</Input.Description>}
        {error && <Input.Error>{error}</Input.Error>}
      </div>
    </div>
  );
}
