//! The value of a form as YAML, with each error at its line. It is loaded on demand.

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { type Diagnostic, setDiagnostics } from "@codemirror/lint";
import { EditorView, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useEffect, useEffectEvent, useRef } from "react";
import { isMap, isScalar, parseDocument } from "yaml";
import { isParts } from "../lib/spec";
import { toYaml } from "../lib/yaml";
import type { FieldError } from "./context";
import type { Field } from "./fields";
import type { Draft } from "./useDraft";
import { concealed, keysOf, revealed } from "./values";

const LOOK = [
  EditorView.theme({
    "&": { border: "1px solid var(--edge)", borderRadius: "6px", background: "var(--field)", overflow: "hidden" },
    "&.cm-focused": { outline: "1px solid var(--busy)" },
    ".cm-scroller": { font: "12.5px / 19px var(--mono)" },
    ".cm-content": { minHeight: "240px", caretColor: "var(--ink)" },
    ".cm-gutters": { background: "var(--raise)", color: "var(--ink3)", border: "none" },
    ".cm-tooltip": { background: "var(--raise)", border: "1px solid var(--line2)" },
  }),
  syntaxHighlighting(
    HighlightStyle.define([
      { tag: tags.propertyName, color: "var(--ink2)" },
      { tag: tags.comment, color: "var(--ink3)" },
    ]),
  ),
];

/** Marks the deepest key of a pointer that the text has. */
function rangeOf(text: string, pointer: string): [from: number, to: number] | undefined {
  let node: unknown = parseDocument(text).contents;
  let range: [number, number] | undefined;
  for (const key of keysOf(pointer)) {
    const pair = isMap(node) ? node.items.find((one) => isScalar(one.key) && String(one.key.value) === key) : undefined;
    if (!isScalar(pair?.key) || !pair.key.range) break;
    [node, range] = [pair.value, [pair.key.range[0], pair.key.range[1]]];
  }
  return range;
}

function diagnostics(text: string, errors: FieldError[]): Diagnostic[] {
  const broken = parseDocument(text, { prettyErrors: false }).errors.map(({ message, pos }) => ({
    message,
    range: pos,
  }));
  const all = broken.length
    ? broken
    : errors.map(({ message, field }) => ({ message, range: rangeOf(text, field ?? "") }));
  const within = (position: number) => Math.min(position, text.length);
  return all.flatMap(({ message, range }) =>
    range ? { message, from: within(range[0]), to: within(range[1]), severity: "error" } : [],
  );
}

/** Reads the text. A broken one keeps the last value. */
function read(root: Field, text: string, source: Draft["value"]): Partial<Draft> {
  const broken = (error: string) => ({ yaml: { text, source, error } });
  const document = parseDocument(text);
  const [error] = document.errors;
  if (error) return broken(`Invalid YAML: ${error.message.split(/:?\n/)[0]}.`);
  try {
    const value = revealed(document.toJS() ?? {}, source);
    if (!isParts(value)) return broken("Write fields, like `name: web`.");
    // The server checks what a request contains. A key outside of it would be dropped.
    const known = root.type === "object" ? root.fields.map((field) => field.name) : Object.keys(value);
    const unknown = Object.keys(value).find((key) => !known.includes(key));
    if (unknown) return broken(`\`${unknown}\` is no field at this level. The fields are: ${known.join(", ")}.`);
    return { value, yaml: { text, source } };
  } catch (error) {
    // For example an alias without its anchor.
    return broken(String(error));
  }
}

interface Props {
  root: Field;
  draft: Draft;
  errors: FieldError[];
  update: (change: Partial<Draft>) => void;
}

export default function YamlEditor({ root, draft, errors, update }: Props) {
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  const initial = useEffectEvent(() => draft.yaml?.text ?? toYaml(concealed(root, draft.value)));
  const changed = useEffectEvent((text: string) => update(read(root, text, draft.yaml?.source ?? draft.value)));
  useEffect(() => {
    const editor = new EditorView({
      parent: parent.current!,
      doc: initial(),
      extensions: [
        LOOK,
        yaml(),
        lineNumbers(),
        history(),
        keymap.of([...defaultKeymap, ...historyKeymap]),
        EditorView.lineWrapping,
        EditorView.contentAttributes.of({ "aria-label": "YAML", tabindex: "0" }),
        EditorView.updateListener.of(({ docChanged, state }) => docChanged && changed(state.doc.toString())),
      ],
    });
    view.current = editor;
    return () => editor.destroy();
  }, []);
  useEffect(() => {
    const editor = view.current!;
    editor.dispatch(setDiagnostics(editor.state, diagnostics(editor.state.doc.toString(), errors)));
  });
  return <div ref={parent} />;
}
