//! The user's changes as a script: steps to choose from, and the commands to copy or save.

import { SegmentedControl } from "@mantine/core";
import { useEffect, useState, useSyncExternalStore } from "react";
import { Checkbox, Time } from "../components/basics";
import { forgetSteps, type Step, stepsNow, subscribeSteps, titleOf } from "../lib/script";
import { type Form, linesOf, scriptOf } from "../lib/scriptText";

/** A line of the script: comments are dimmed, commands bold, and variables coloured. */
function Line({ text }: { text: string }) {
  if (text.startsWith("#")) return <span className="s3">{text}</span>;
  return text.split(/(^acpctl(?: --yes)?(?: [a-z][\w-]*){1,2}|^curl|\$\{?\w+\}?)/).map((piece, at) =>
    at % 2 === 0 ? (
      piece
    ) : piece.startsWith("$") ? (
      <span key={at} className="busy">
        {piece}
      </span>
    ) : (
      <b key={at}>{piece}</b>
    ),
  );
}

export default function Script() {
  const steps = useSyncExternalStore(subscribeSteps, stepsNow);
  /** Steps whose tick was changed. */
  const [turned, setTurned] = useState<ReadonlySet<number>>(new Set());
  const [form, setForm] = useState<Form>("shell");
  const [pointed, setPointed] = useState<Step>();
  const [isCopied, setCopied] = useState(false);
  const isChosen = (at: number) => !!steps[at]!.omitted === turned.has(at);
  const chosen = steps.filter((_, at) => isChosen(at));
  const text = scriptOf(chosen, form);
  const marked = linesOf(pointed, text, form);
  const file = form === "yaml" ? "changes.yaml" : "changes.sh";
  const copy = () => void navigator.clipboard?.writeText(text).then(() => setCopied(true));
  // biome-ignore lint/correctness/useExhaustiveDependencies: a changed script has not been copied yet
  useEffect(() => {
    setCopied(false);
  }, [text]);
  const turn = (at: number) => {
    const next = new Set(turned);
    if (!next.delete(at)) next.add(at);
    setTurned(next);
  };
  const onKey = (event: React.KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.key.toLowerCase() === "c" && !event.ctrlKey && !event.metaKey) return copy();
    if (!step) return;
    const ticks = [...event.currentTarget.querySelectorAll<HTMLElement>(".tick")];
    ticks[
      Math.max(0, Math.min(ticks.length - 1, ticks.indexOf(document.activeElement as HTMLElement) + step))
    ]?.focus();
    event.preventDefault();
  };
  if (!steps.length)
    return <p className="nothing">Your changes appear here as commands, which you can run again or keep in Git.</p>;
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: handles the keys of the controls inside
    <div className="script" onKeyDown={onKey}>
      <div>
        <p className="s2">Run them again on another cluster, or keep them in Git.</p>
        <p className="row s2 small script-count">
          This tab{" "}
          <span className="end">
            {chosen.length} of {steps.length} steps
          </span>
        </p>
        <ul className="lines">
          {steps.map((step, at) => (
            <li
              key={`${step.ms} ${at}`}
              onPointerEnter={() => setPointed(step)}
              onPointerLeave={() => setPointed(undefined)}
            >
              <label className="row top-aligned">
                <Checkbox checked={isChosen(at)} change={() => turn(at)} />
                <span className="s3">
                  <Time ms={step.ms} />
                </span>
                <span className={isChosen(at) ? "grow wrapped" : "grow wrapped s3"}>
                  {titleOf(step)}
                  {step.omitted && <small className="s3 small">{step.omitted}</small>}
                </span>
              </label>
            </li>
          ))}
        </ul>
        <p className="s3 small">
          The list stays in this tab until you sign out.{" "}
          <button type="button" className="copy" onClick={forgetSteps}>
            Clear
          </button>
        </p>
      </div>
      <div className="stack">
        <SegmentedControl
          aria-label="Format"
          value={form}
          onChange={(value) => setForm(value as Form)}
          data={[
            { value: "shell", label: "Shell" },
            { value: "curl", label: "curl" },
            { value: "yaml", label: "YAML" },
          ]}
        />
        <pre className="cmd" tabIndex={0}>
          {text.split("\n").map((line, at, { length }) => (
            <span key={at} data-marked={marked.has(line) || undefined}>
              <Line text={line} />
              {at < length - 1 && "\n"}
            </span>
          ))}
        </pre>
        <div className="row">
          <button type="button" className="btn pri" data-autofocus onClick={copy}>
            {isCopied ? "Copied" : "Copy"}
          </button>
          {typeof navigator.share === "function" && (
            <button
              type="button"
              className="btn phone"
              onClick={() => void navigator.share({ title: file, text }).catch(() => {})}
            >
              Share
            </button>
          )}
          <a className="btn" download={file} href={`data:text/plain;charset=utf-8,${encodeURIComponent(`${text}\n`)}`}>
            Save as {file}
          </a>
          <span className="s3 small end optional">
            <kbd>Shift S</kbd> opens this on any page
          </span>
        </div>
      </div>
    </div>
  );
}
