//! The screen of a system, by VNC over the page's one connection, with its keyboard. It reconnects by itself.

import { Menu, NativeSelect } from "@mantine/core";
import RFB from "@novnc/novnc";
import { useCallback, useEffect, useRef, useState, useSyncExternalStore } from "react";
import { connection } from "../../api/connection";
import { useConnection } from "../../api/live";
import { Bar } from "../../components/basics";
import { Dialog } from "../../components/Dialog";
import { Lines } from "../../forms/FormDialog";
import { some } from "../../lib/format";
import { useIsPhone } from "../../lib/hooks";
import { smoothScreen } from "./downscale";
import { Keypad, type Tap, useKeystrokes } from "./Keypad";
import { layoutFor, lettersOf, missingIn, savedLayout, saveLayout, strokesFor } from "./keyboard";
import { TABLES } from "./layouts";

const AGAIN_MS = 1_000;
const AGAIN_MS_MAX = 10_000;

/** Behaves like the WebSocket that noVNC expects. */
function channelTo(system: string, ended: (reason: string) => void) {
  const channel = {
    binaryType: "arraybuffer",
    protocol: "",
    readyState: "connecting",
    onopen: undefined as (() => void) | undefined,
    onmessage: undefined as ((message: { data: Uint8Array }) => void) | undefined,
    onclose: undefined as ((end: { code: number; reason: string; wasClean: boolean }) => void) | undefined,
    onerror: undefined,
    send: (bytes: Uint8Array) => attached.write(bytes),
    close: () => {
      attached.close();
      // The viewer expects the event after this call, like that of a WebSocket.
      queueMicrotask(() => end(""));
    },
  };
  const end = (reason: string) => {
    if (channel.readyState === "closed") return;
    channel.readyState = "closed";
    ended(reason);
    channel.onclose?.({ code: 1000, reason, wasClean: true });
  };
  const open = () => {
    channel.readyState = "open";
    channel.onopen?.();
  };
  const attached = connection.terminal(
    system,
    { open, bytes: (data) => channel.onmessage?.({ data }), end },
    { screen: true },
  );
  return channel;
}

/** What lies over the page has to be in the element that is shown in full screen, if there is one. */
const useOverlay = () => ({
  target: useSyncExternalStore(onFullScreen, () => document.fullscreenElement as HTMLElement | null) ?? undefined,
});
function onFullScreen(changed: () => void): () => void {
  document.addEventListener("fullscreenchange", changed);
  return () => document.removeEventListener("fullscreenchange", changed);
}

const LAYOUTS = Object.entries(TABLES).map(([value, [label]]) => ({ value, label }));
/** Keys that browsers or hosts keep for themselves. */
const KEYS: [label: string, code: string, ...modifiers: string[]][] = [
  ["Esc", "Escape"],
  ["Tab", "Tab"],
  ["Windows", "MetaLeft"],
  ["Alt+Tab", "Tab", "AltLeft"],
  ["Alt+F4", "F4", "AltLeft"],
  ["Print Screen", "PrintScreen"],
  ...Array.from({ length: 12 }, (_, at): [string, string] => [`F${at + 1}`, `F${at + 1}`]),
  ...Array.from({ length: 6 }, (_, at): [string, string, ...string[]] => [
    `Ctrl+Alt+F${at + 1}`,
    `F${at + 1}`,
    "ControlLeft",
    "AltLeft",
  ]),
];

export default function Screen({ system }: { system: string }) {
  const box = useRef<HTMLDivElement>(null);
  const typing = useRef<HTMLTextAreaElement>(null);
  const viewer = useRef<RFB>(undefined);
  const [state, setState] = useState("Connecting");
  const [layout, setLayout] = useState(() => savedLayout(system));
  const [pasted, setPasted] = useState<string>();
  const isOpen = useConnection().state === "open";
  const focus = useCallback(
    () => (layout ? typing.current?.focus({ preventScroll: true }) : viewer.current?.focus()),
    [layout],
  );
  const isPhone = useIsPhone();
  // On a phone, the focus would open its keyboard, which covers the keys.
  const focusNow = useRef<() => void>(undefined);
  focusNow.current = isPhone ? undefined : focus;

  useEffect(() => {
    if (!isOpen) {
      setState("Waiting for the server");
      return;
    }
    let timer: number | undefined;
    let failures = 0;
    let isLeft = false;
    const attach = () => {
      const next = new RFB(box.current!, channelTo(system, setState));
      viewer.current = next;
      next.scaleViewport = true;
      next.focusOnClick = false;
      next.background = "transparent";
      next.addEventListener("connect", () => {
        failures = 0;
        setState("");
        focusNow.current?.();
      });
      next.addEventListener("disconnect", () => {
        setState((now) => now || "Connecting");
        if (!isLeft) timer = window.setTimeout(attach, Math.min(AGAIN_MS_MAX, AGAIN_MS * 2 ** failures++));
      });
    };
    attach();
    return () => {
      isLeft = true;
      clearTimeout(timer);
      viewer.current?.disconnect();
    };
  }, [system, isOpen]);
  useEffect(() => {
    const end = smoothScreen(box.current!);
    return () => end();
  }, []);

  // Several keys can be tapped before the next render, and only the first one gets the held modifiers.
  const [held, setHeld] = useState<string[]>([]);
  const heldNow = useRef(held);
  const hold = useCallback((next: string[]) => {
    heldNow.current = next;
    setHeld(next);
  }, []);
  const tap: Tap = useCallback(
    (code, own = []) => {
      const modifiers = [...new Set([...heldNow.current, ...own])];
      if (heldNow.current.length) hold([]);
      for (const modifier of modifiers) viewer.current?.sendKey(0, modifier, true);
      viewer.current?.sendKey(0, code);
      for (const modifier of [...modifiers].reverse()) viewer.current?.sendKey(0, modifier, false);
    },
    [hold],
  );
  const choose = (next: string) => {
    saveLayout(system, next);
    setLayout(next);
  };
  // Browsers that do not give the clipboard to pages leave the dialog empty.
  const paste = async () => setPasted((await navigator.clipboard?.readText?.().catch(() => "")) ?? "");
  const isReady = !state;
  const overlay = useOverlay();
  const layouts = (
    <label className="row s2 small">
      <span>Guest layout</span>
      <NativeSelect
        aria-label="Guest layout"
        title="The layout that is set in the guest. Characters are translated to its keys."
        value={layout}
        onChange={(event) => choose(event.target.value)}
        data={[...LAYOUTS, { value: "", label: "Same as this keyboard" }]}
      />
    </label>
  );
  return (
    <>
      {!isPhone && (
        <div className="console-head tools">
          <button
            type="button"
            className="btn s"
            disabled={!isReady}
            onClick={() => {
              tap("Delete", ["ControlLeft", "AltLeft"]);
              focus();
            }}
          >
            Ctrl+Alt+Del
          </button>
          <Menu position="bottom-start" portalProps={overlay}>
            <Menu.Target>
              <button type="button" className="btn s" disabled={!isReady}>
                Keys
              </button>
            </Menu.Target>
            <Menu.Dropdown className="key-menu">
              {KEYS.map(([label, code, ...modifiers]) => (
                <Menu.Item
                  key={label}
                  onClick={() => {
                    tap(code, modifiers);
                    focus();
                  }}
                >
                  {label}
                </Menu.Item>
              ))}
            </Menu.Dropdown>
          </Menu>
          <button type="button" className="btn s" disabled={!isReady} onClick={() => void paste()}>
            Paste
          </button>
          <span className="grow" />
          {layouts}
        </div>
      )}
      <div className="tty">
        <div
          ref={box}
          className="tty-box"
          onPointerUpCapture={(event) => (event.pointerType === "touch" ? undefined : focus())}
        />
        {layout && <Typing field={typing} layout={layout} tap={tap} />}
        {state && (
          <div className="tty-state" role="status">
            {state}
          </div>
        )}
      </div>
      {isPhone && (
        <Keypad
          tap={tap}
          isReady={isReady}
          layout={layout || layoutFor(navigator.language)}
          held={held}
          toggle={(modifier) =>
            hold(held.includes(modifier) ? held.filter((one) => one !== modifier) : [...held, modifier])
          }
          openKeyboard={layout ? focus : undefined}
        >
          {layouts}
        </Keypad>
      )}
      {pasted !== undefined && (
        <Paste
          from={pasted}
          layout={layout}
          tap={tap}
          isReady={isReady}
          close={() => {
            setPasted(undefined);
            focus();
          }}
        />
      )}
    </>
  );
}

const MODIFIERS = ["Shift", "Control", "Alt", "Meta", "AltGraph", "CapsLock"];

/**
 * Takes what is typed as characters, and presses the keys that have them in the guest's layout. A text field gets accents, input methods and the
 * keyboards of phones right, which single key events do not.
 */
function Typing({
  field,
  layout,
  tap,
}: {
  field: React.RefObject<HTMLTextAreaElement | null>;
  layout: string;
  tap: Tap;
}) {
  // A modifier that is pressed alone, like the Windows key.
  const alone = useRef("");
  const take = (text: HTMLTextAreaElement) => {
    for (const letter of lettersOf(text.value))
      for (const { code, modifiers } of strokesFor(layout, letter) ?? []) tap(code, modifiers);
    text.value = "";
  };
  const press = (event: React.KeyboardEvent) => {
    const { key, code, ctrlKey, altKey, metaKey, shiftKey } = event;
    const isAltGr = event.getModifierState("AltGraph");
    const isText = [...key].length === 1 && (isAltGr || !(ctrlKey || altKey || metaKey));
    if (isText || event.nativeEvent.isComposing || ["Dead", "Process", "Unidentified"].includes(key)) return;
    event.preventDefault();
    event.stopPropagation();
    alone.current = MODIFIERS.includes(key) ? code : "";
    if (alone.current) return;
    const held = [ctrlKey && "ControlLeft", altKey && "AltLeft", metaKey && "MetaLeft", shiftKey && "ShiftLeft"].filter(
      (one) => one !== false,
    );
    // Ctrl+Z is where the guest has its Z.
    tap((key.length === 1 && strokesFor(layout, key.toLowerCase())?.[0]?.code) || code, held);
  };
  const release = (event: React.KeyboardEvent) => {
    if (alone.current === event.code && event.key !== "CapsLock") tap(event.code);
    alone.current = "";
  };
  return (
    <textarea
      ref={field}
      className="tty-typing"
      aria-label="Keyboard of the guest"
      autoCapitalize="off"
      autoComplete="off"
      autoCorrect="off"
      spellCheck={false}
      onKeyDown={press}
      onKeyUp={release}
      onInput={(event) => !(event.nativeEvent as InputEvent).isComposing && take(event.currentTarget)}
      onCompositionEnd={(event) => take(event.currentTarget)}
    />
  );
}

/** Types a text as keys, for guests that have no clipboard, like at their login. A single line of the clipboard is typed at once. */
function Paste({
  from,
  layout,
  tap,
  isReady,
  close,
}: {
  from: string;
  layout: string;
  tap: Tap;
  isReady: boolean;
  close: () => void;
}) {
  const [text, setText] = useState(from);
  const [guest, setGuest] = useState(() => layout || layoutFor(navigator.language));
  const letters = lettersOf(text);
  const missing = missingIn(guest, text);
  const [done, setDone] = useKeystrokes(
    { letters, layout: guest, tap, isReady, finished: close },
    !!layout && !!from && !/[\r\n]/.test(from) && !missingIn(layout, from).length,
  );
  const isBusy = done !== undefined;
  return (
    <Dialog onClose={close} title={<b>Paste as keystrokes</b>} size={520} centered portalProps={useOverlay()}>
      <div className="stack">
        <p className="s2">The text is typed into the guest. Click into the right window of the guest first.</p>
        <Lines label="Text" value={text} set={setText} />
        <NativeSelect
          label="Keyboard layout of the guest"
          value={guest}
          onChange={(event) => setGuest(event.target.value)}
          data={LAYOUTS}
          disabled={isBusy}
        />
        {missing.length > 0 && <p className="warn small">This layout lacks {missing.slice(0, 20).join(" ")}</p>}
        {isBusy ? (
          <>
            <Bar part={done / letters.length} look="busy" />
            <div className="row">
              <span role="status">
                {isReady ? "Typed" : "Waiting for the screen,"} {done} of {letters.length}
              </span>
              <button type="button" className="btn" onClick={close}>
                Cancel
              </button>
            </div>
          </>
        ) : (
          <button
            type="button"
            className="btn pri"
            disabled={!letters.length || !!missing.length || !isReady}
            onClick={() => setDone(0)}
          >
            Type {some(letters.length, "character")}
          </button>
        )}
      </div>
    </Dialog>
  );
}
