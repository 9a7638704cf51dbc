//! The keys and the text field below the screen of a guest on a phone, whose keyboard lacks Esc, Ctrl and arrows.

import {
  IconArrowDown,
  IconArrowLeft,
  IconArrowRight,
  IconArrowUp,
  IconCornerDownLeft,
  IconKeyboard,
} from "@tabler/icons-react";
import { useEffect, useState } from "react";
import { lettersOf, missingIn, strokesFor } from "./keyboard";

/** Presses and releases a key, while the modifiers are held. */
export type Tap = (code: string, modifiers?: string[]) => void;

/** Between two characters: guests lose some if they come faster. */
const LETTER_MS = 25;

interface Keystrokes {
  letters: string[];
  layout: string;
  tap: Tap;
  isReady: boolean;
  finished: () => void;
}

/** Types letters one by one. Returns how many are typed (`undefined`: not typing), and its setter: 0 starts, `undefined` stops. */
export function useKeystrokes({ letters, layout, tap, isReady, finished }: Keystrokes, isStarted = false) {
  const [done, setDone] = useState(isStarted ? 0 : undefined);
  // biome-ignore lint/correctness/useExhaustiveDependencies: a render with new functions must not delay the next letter
  useEffect(() => {
    if (done === undefined) return;
    if (done === letters.length) {
      setDone(undefined);
      finished();
      return;
    }
    // Nothing is lost while the screen reconnects: typing goes on afterwards.
    if (!isReady) return;
    const timer = setTimeout(() => {
      for (const { code, modifiers } of strokesFor(layout, letters[done]!) ?? []) tap(code, modifiers);
      setDone(done + 1);
    }, LETTER_MS);
    return () => clearTimeout(timer);
  }, [done, isReady]);
  return [done, setDone] as const;
}

const ARROWS = [
  ["Left", IconArrowLeft],
  ["Up", IconArrowUp],
  ["Down", IconArrowDown],
  ["Right", IconArrowRight],
] as const;
const FUNCTION_KEYS = Array.from({ length: 12 }, (_, at) => `F${at + 1}`);

interface Props {
  tap: Tap;
  isReady: boolean;
  layout: string;
  /** Modifiers that are added to the next key. */
  held: string[];
  toggle: (modifier: string) => void;
  /** Opens the keyboard of the phone; absent: it cannot be used. */
  openKeyboard?: () => void;
  /** The choice of the layout. */
  children: React.ReactNode;
}

export function Keypad({ tap, isReady, layout, held, toggle, openKeyboard, children }: Props) {
  const [hasFunctionKeys, setFunctionKeys] = useState(false);
  const [text, setText] = useState("");
  const letters = lettersOf(text);
  const missing = missingIn(layout, text);
  const [done, setDone] = useKeystrokes({ letters, layout, tap, isReady, finished: () => setText("") });
  const isBusy = done !== undefined;
  const key = (label: string, code: string, Icon?: typeof IconArrowUp) => (
    <button
      key={code}
      type="button"
      className="btn"
      disabled={!isReady}
      aria-label={Icon && label}
      onClick={() => tap(code)}
    >
      {Icon ? <Icon size={18} stroke={1.75} /> : label}
    </button>
  );
  const modifier = (label: string, code: string) => (
    <button
      type="button"
      className="btn"
      disabled={!isReady}
      aria-pressed={held.includes(code)}
      onClick={() => toggle(code)}
    >
      {label}
    </button>
  );
  return (
    <div className="keypad">
      {/* A key must not take the focus: that would close the keyboard of the phone. */}
      {/* biome-ignore lint/a11y/useSemanticElements: a fieldset has a layout of its own */}
      <div className="keypad-keys" role="group" aria-label="Keys" onMouseDown={(event) => event.preventDefault()}>
        <button
          type="button"
          className="btn keypad-reboot"
          disabled={!isReady}
          onClick={() => tap("Delete", ["ControlLeft", "AltLeft"])}
        >
          Ctrl+Alt+Del
        </button>
        <button type="button" className="btn keypad-open" disabled={!isReady || !openKeyboard} onClick={openKeyboard}>
          <IconKeyboard size={18} stroke={1.75} /> Keyboard
        </button>
        {key("Esc", "Escape")}
        {key("Tab", "Tab")}
        {modifier("Ctrl", "ControlLeft")}
        {modifier("Alt", "AltLeft")}
        {key("Win", "MetaLeft")}
        <button
          type="button"
          className="btn"
          aria-expanded={hasFunctionKeys}
          onClick={() => setFunctionKeys(!hasFunctionKeys)}
        >
          F1–12
        </button>
        {hasFunctionKeys && FUNCTION_KEYS.map((code) => key(code, code))}
        {ARROWS.map(([way, Icon]) => key(way, `Arrow${way}`, Icon))}
        {key("Del", "Delete")}
        {key("Enter", "Enter", IconCornerDownLeft)}
      </div>
      <form
        className="row"
        onSubmit={(event) => {
          event.preventDefault();
          setDone(isBusy ? undefined : 0);
        }}
      >
        <div className="filter grow">
          <input
            aria-label="Text to type or paste"
            placeholder="Text to type or paste"
            value={text}
            readOnly={isBusy}
            onChange={(event) => setText(event.target.value)}
            autoCapitalize="off"
            autoComplete="off"
            autoCorrect="off"
            spellCheck={false}
          />
        </div>
        <button type="submit" className="btn" disabled={!isBusy && (!isReady || !text || missing.length > 0)}>
          {isBusy ? "Cancel" : "Type"}
        </button>
      </form>
      <p className={missing.length ? "warn" : "s3"} role="status">
        {missing.length
          ? `The guest's layout lacks ${missing.slice(0, 20).join(" ")}`
          : isBusy
            ? `Typed ${done} of ${letters.length}`
            : "Tap the screen to click. Ctrl and Alt stay pressed until the next key."}
      </p>
      {children}
    </div>
  );
}
