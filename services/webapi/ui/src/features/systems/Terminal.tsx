//! The serial console of a system, or a shell in a container. `Ctrl ]` gives the keyboard back to the page. A console reconnects by itself; a shell
//! ends with its connection.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal as Screen } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { useEffect, useRef, useState } from "react";
import { connection } from "../../api/connection";
import { useConnection } from "../../api/live";
import { upper } from "../../lib/format";

const LINES = 10_000;
const AGAIN_MS = 1_000;
const AGAIN_MS_MAX = 10_000;

/** The console's colours are the same in both themes, as a screen's are. */
const COLOURS = {
  background: "#0a0d0e",
  foreground: "#edf1f2",
  cursor: "#edf1f2",
  cursorAccent: "#0a0d0e",
  selectionBackground: "#3a474d",
  black: "#1c2428",
  red: "#ff8069",
  green: "#4fc4a7",
  yellow: "#efb34d",
  blue: "#70b7f7",
  magenta: "#bda4f7",
  cyan: "#6fd0d8",
  white: "#b0bcc1",
  brightBlack: "#8b989e",
  brightRed: "#ff9d8a",
  brightGreen: "#7fd8c1",
  brightYellow: "#f5c97c",
  brightBlue: "#99cbfa",
  brightMagenta: "#d0bffa",
  brightCyan: "#97dfe5",
  brightWhite: "#ffffff",
};

/** Time for the earlier output to arrive, before a console counts as blank. */
const BLANK_MS = 600;

function hasText({ buffer: { active } }: Screen): boolean {
  for (let row = 0; row < active.length; row += 1) if (active.getLine(row)?.translateToString().trim()) return true;
  return false;
}

interface Props {
  system: string;
  isShell?: boolean;
  /** The node of the system. The console reconnects at once when it changes. */
  node: string;
  /** Explains a console without any output. */
  blank: string;
  leave: () => void;
}

export default function Terminal({ system, isShell, node, blank, leave }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const [state, setState] = useState("Connecting");
  /** Shells that have ended. */
  const [ended, setEnded] = useState(0);
  const [isOver, setOver] = useState(false);
  const [isBlank, setBlank] = useState(false);
  const isOpen = useConnection().state === "open";
  const left = useRef(leave);
  left.current = leave;

  const screen = useRef<Screen>(undefined);
  // biome-ignore lint/correctness/useExhaustiveDependencies: each system starts with an empty terminal
  useEffect(() => {
    const terminal = new Screen({
      fontFamily: '"Hyperlegible Mono", monospace',
      fontSize: 13,
      lineHeight: 1.2,
      scrollback: LINES,
      // Guests print broken escape sequences, for example when systemd shortens a line.
      logLevel: "off",
      theme: COLOURS,
      cursorBlink: false,
    });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(box.current!);
    terminal.attachCustomKeyEventHandler((event) => {
      if (!(event.ctrlKey && event.key === "]")) return true;
      if (event.type === "keydown") left.current();
      return false;
    });
    // Its cells are measured from the font, which may still be on its way.
    void document.fonts.load('13px "Hyperlegible Mono"').then(() => {
      terminal.options.fontFamily = '"Hyperlegible Mono", monospace ';
      fit.fit();
    });
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(box.current!);
    fit.fit();
    terminal.focus();
    screen.current = terminal;
    return () => {
      observer.disconnect();
      terminal.dispose();
    };
  }, [system]);

  // biome-ignore lint/correctness/useExhaustiveDependencies: attaches again after a migration, and for a new shell
  useEffect(() => {
    const terminal = screen.current;
    if (!terminal || !isOpen) {
      setState("Waiting for the server");
      return;
    }
    const encoder = new TextEncoder();
    let timer: number | undefined;
    let blankTimer: number | undefined;
    let failures = 0;
    let attached: ReturnType<typeof connection.terminal>;
    const size = () => ({ rows: terminal.rows, columns: terminal.cols });
    const attach = () => {
      const handlers = {
        open: () => {
          failures = 0;
          setState("");
          if (!isShell) blankTimer = window.setTimeout(() => setBlank(!hasText(terminal)), BLANK_MS);
        },
        bytes: (bytes: Uint8Array) => terminal.write(bytes, () => setBlank((was) => was && !hasText(terminal))),
        end: (reason: string) => {
          if (isShell) {
            terminal.write(`\r\n${upper(reason) || "The shell has ended."}\r\n`);
            setState("");
            return setOver(true);
          }
          setState(reason || "Console closed");
          timer = window.setTimeout(attach, Math.min(AGAIN_MS_MAX, AGAIN_MS * 2 ** failures++));
        },
      };
      attached = connection.terminal(system, handlers, isShell ? { shell: size() } : {});
    };
    setOver(false);
    attach();
    const typed = terminal.onData((text) => attached.write(encoder.encode(text)));
    const resized = terminal.onResize(() => isShell && attached.resize(size()));
    return () => {
      clearTimeout(timer);
      clearTimeout(blankTimer);
      typed.dispose();
      resized.dispose();
      attached.close();
    };
  }, [system, isShell, node, isOpen, ended]);

  return (
    <div className="tty">
      <div ref={box} className="tty-box" />
      {isBlank && !state && (
        <div className="tty-blank" role="status">
          <p>{blank} Enter shows a prompt, but also runs a command that is already typed.</p>
          <button
            type="button"
            className="btn s"
            onClick={() => {
              screen.current?.input("\r");
              screen.current?.focus();
            }}
          >
            Send Enter
          </button>
        </div>
      )}
      {isOver && (
        <button
          type="button"
          className="btn s tty-state"
          onClick={() => {
            setEnded(ended + 1);
            screen.current?.focus();
          }}
        >
          New shell
        </button>
      )}
      {state && (
        <div className="tty-state" role="status">
          {state}
        </div>
      )}
    </div>
  );
}
