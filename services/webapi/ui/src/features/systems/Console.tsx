//! The consoles of a system, serial and screen, on its page and in a page of their own.

import { IconArrowsMaximize, IconExternalLink } from "@tabler/icons-react";
import { useQuery } from "@tanstack/react-query";
import { Link, useNavigate, useSearch } from "@tanstack/react-router";
import { useRef, useState } from "react";
import { may } from "../../api/action";
import { start } from "../../api/actions";
import { apiQuery } from "../../api/client";
import { useConnection, useLog } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import type { Search } from "../../app/router";
import { ActionButton } from "../../components/ActionButton";
import { ErrorBoundary, onDemand } from "../../components/ErrorBoundary";
import { plain, when } from "../../lib/format";
import { isOff } from "../../lib/states";

const Terminal = onDemand(() => import("./Terminal"));
const Screen = onDemand(() => import("./Screen"));

/** `isAlone`: it fills the page; `leave`: where `Ctrl ]` leads then. */
export function Console({
  system,
  isAlone,
  leave,
}: {
  system: Resource<"system">;
  isAlone?: boolean;
  leave?: () => void;
}) {
  const { console: shown } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const box = useRef<HTMLDivElement>(null);
  const isContainer = system.spec.type === "container";
  // The page of a container shows its output elsewhere, so a shell comes first. It only starts when somebody asks for it.
  const isShell = isContainer && shown !== "program";
  const mayExec = may(useConnection().identity?.scope, "exec");
  const isScreen = !isContainer && shown === "screen";
  const [isLeft, setLeft] = useState(isShell && !isAlone);
  const isOn = ["running", "paused", "stopping"].includes(system.state);
  const moved = useLog().entries.find(
    ({ action, object, refused }) =>
      !refused && action?.type === "move" && object?.uid === system.uid && action.from !== action.to,
  )?.time_ms;
  const blank = moved
    ? `No output since ${system.name} was moved to ${nodeOf(system)} (${when(moved)}). Earlier output is not migrated.`
    : `${system.name} has not written anything to this console yet.`;
  const show = (console?: Search["console"]) => {
    setLeft(false);
    void navigate({ to: ".", search: (now: Search) => ({ ...now, console }), replace: true });
  };
  return (
    <div className={isAlone ? "console alone" : "console"} ref={box}>
      <div className="console-head">
        {isContainer && (
          <button
            type="button"
            className="btn s quiet"
            aria-pressed={isShell}
            disabled={!mayExec}
            onClick={() => show()}
          >
            Shell
          </button>
        )}
        <button
          type="button"
          className="btn s quiet"
          aria-pressed={!isShell && !isScreen}
          onClick={() => show(isContainer ? "program" : undefined)}
        >
          {isContainer ? "Attach to program" : "Serial"}
        </button>
        {!isContainer && (
          <button type="button" className="btn s quiet" aria-pressed={isScreen} onClick={() => show("screen")}>
            Screen
          </button>
        )}
        <span className="s3 end optional">
          {isOn && !isScreen && !isLeft ? `Ctrl ] ${isShell ? "ends the shell" : "leaves the console"}` : ""}
        </span>
        <button
          type="button"
          className="btn s quiet"
          aria-label="Full screen"
          title="Full screen"
          onClick={() => void toggleFull(box.current!)}
        >
          <IconArrowsMaximize size={16} stroke={1.75} />
        </button>
        {!isAlone && (
          <Link
            to="/systems/$name/console"
            params={{ name: system.name }}
            search={{ console: shown }}
            aria-label="Open in a page of its own"
            title="Open in a page of its own"
          >
            <IconExternalLink size={16} stroke={1.75} />
          </Link>
        )}
      </div>
      <ErrorBoundary part="The console">
        {!isOn ? (
          <LastLines system={system} hasLog={isContainer && !isAlone} />
        ) : isScreen ? (
          <Screen system={system.name} fallback={<div className="tty" />} />
        ) : isLeft ? (
          <div className="console-off">
            <button type="button" className="btn" disabled={isShell && !mayExec} onClick={() => setLeft(false)}>
              {isShell ? "Open shell" : "Reconnect"}
            </button>
          </div>
        ) : (
          <Terminal
            key={isShell ? "shell" : "console"}
            system={system.name}
            isShell={isShell}
            node={nodeOf(system)}
            blank={blank}
            leave={leave ?? (() => setLeft(true))}
            fallback={<div className="tty" />}
          />
        )}
      </ErrorBoundary>
    </div>
  );
}

/** Shows the console alone, or ends that. Browsers that can pass on keys like Esc and Alt+Tab do so meanwhile. */
async function toggleFull(box: HTMLElement): Promise<void> {
  if (document.fullscreenElement) return document.exitFullscreen();
  await box.requestFullscreen();
  const { keyboard } = navigator as { keyboard?: { lock?: () => Promise<void> } };
  await keyboard?.lock?.().catch(() => {});
}

const LAST_LINES = 200;

/** The query of what a guest has written to its console. */
export const outputQuery = (system: Resource<"system">, lines: number) =>
  apiQuery("/v1/nodes/{node}/services/{unit}/log", {
    node: nodeOf(system),
    unit: `${system.spec.type === "container" ? "container" : "qemu"}@${system.uid.replaceAll("-", "")}`,
    log: "consolelog",
    lines,
  });

/** `hasLog`: the page shows the output elsewhere. */
function LastLines({ system, hasLog }: { system: Resource<"system">; hasLog: boolean }) {
  const { data } = useQuery({ ...outputQuery(system, LAST_LINES), refetchInterval: 10_000, enabled: !hasLog });
  return (
    <div className="console-off stack">
      <p>{isOff(system) ? `${system.name} is not running.` : `${system.name} is ${system.state}.`}</p>
      {isOff(system) && <ActionButton action={start(system.name)} />}
      {!!data?.lines.length && (
        <>
          <p>Last output:</p>
          <pre className="mono">{plain(data.lines.join("\n"))}</pre>
        </>
      )}
    </div>
  );
}
