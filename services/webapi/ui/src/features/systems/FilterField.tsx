//! The filter above a list, with suggestions and the number of matches of each.

import { IconFilter } from "@tabler/icons-react";
import { useEffect, useRef, useState } from "react";
import { isTyping } from "../../components/ActionButton";
import { type Fields, suggest } from "../../lib/filter";
import { count } from "../../lib/format";
import { FIELDS } from "../../lib/systemFields";

interface Props {
  value: string;
  change: (value: string) => void;
  /** The fields of each object; computed only while suggestions are shown. */
  fields: () => Fields[];
  all: number;
  shown: number;
  fault?: string;
}

export function FilterField({ value, change, fields, all, shown, fault }: Props) {
  const input = useRef<HTMLInputElement>(null);
  const [isOpen, setOpen] = useState(false);
  const [at, setAt] = useState(-1);
  const options = isOpen ? suggest(value, /[=<>]/.test(value) ? fields() : [], FIELDS) : [];

  // biome-ignore lint/correctness/useExhaustiveDependencies: another text has other suggestions
  useEffect(() => {
    setAt(-1);
  }, [value]);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.key !== "f" || event.ctrlKey || event.metaKey || event.altKey || isTyping(event)) return;
      event.preventDefault();
      input.current?.focus();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);

  const take = (text: string) => {
    change(text);
    input.current?.focus();
  };
  const key = (event: React.KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && options.length) setAt((now) => Math.max(-1, Math.min(options.length - 1, now + step)));
    else if ((event.key === "Tab" && !event.shiftKey && options.length && value) || (event.key === "Enter" && at >= 0))
      take(options[Math.max(0, at)]!.text);
    else if (event.key === "Escape") input.current?.blur();
    else return;
    event.preventDefault();
  };
  return (
    <div className="filter grow" data-wrong={!!fault || undefined}>
      <IconFilter size={15} stroke={1.75} className="icon s3" />
      <input
        ref={input}
        value={value}
        onChange={(event) => change(event.target.value)}
        onFocus={() => setOpen(true)}
        onBlur={() => setOpen(false)}
        onKeyDown={key}
        placeholder="Name, or tag=prod state=running"
        aria-label="Filter"
        role="combobox"
        aria-expanded={options.length > 0}
        aria-controls="suggestions"
        aria-activedescendant={at >= 0 ? `suggestion-${at}` : undefined}
        aria-invalid={!!fault}
        spellCheck={false}
        autoComplete="off"
      />
      {value && (
        <span className="s3 small num optional" role="status">
          {count(shown)} of {count(all)}
        </span>
      )}
      {options.length > 0 && (
        // biome-ignore lint/a11y/noNoninteractiveElementToInteractiveRole: the list of a combobox
        <ul className="suggestions" id="suggestions" role="listbox" aria-label="Suggestions">
          {options.map((option, index) => (
            // biome-ignore lint/a11y/useFocusableInteractive: the focus stays in the field
            <li
              key={option.text}
              id={`suggestion-${index}`}
              // biome-ignore lint/a11y/noNoninteractiveElementToInteractiveRole: an option of a combobox
              role="option"
              aria-selected={index === at}
              onPointerDown={(event) => {
                event.preventDefault();
                take(option.text);
              }}
            >
              <span className="ell">{option.label}</span>
              <span className="s3 small num">{option.leaves !== undefined ? count(option.leaves) : ""}</span>
            </li>
          ))}
          <li className="s3 small hint" aria-hidden>
            <kbd>Tab</kbd> accept
          </li>
        </ul>
      )}
    </div>
  );
}
