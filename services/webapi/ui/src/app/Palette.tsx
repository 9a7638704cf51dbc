//! The search: finds objects, pages and actions. Enter runs an action, Alt+Enter opens its object.

import { Modal } from "@mantine/core";
import {
  IconArrowRight,
  IconCamera,
  IconFlask,
  IconHelpCircle,
  IconPlayerPause,
  IconPlayerPlay,
  IconPower,
  IconRefresh,
  IconSearch,
  IconShieldCheck,
  IconTerminal2,
} from "@tabler/icons-react";
import { useNavigate, useRouter } from "@tanstack/react-router";
import { useEffect, useMemo, useRef, useState, useSyncExternalStore } from "react";
import { type Action, may } from "../api/action";
import * as actions from "../api/actions";
import { useConnection, useMembers } from "../api/live";
import { nodeOf, type Resource } from "../api/resource";
import { useResource, useResources } from "../api/resources";
import { mayOpen } from "../api/rights";
import type { Kind } from "../api/schema";
import { ActionButton, useObstacle, useRun } from "../components/ActionButton";
import { Marked } from "../components/basics";
import { Cmd } from "../components/Cmd";
import { Glyph } from "../components/Glyph";
import { TagList } from "../components/Tags";
import { useObjectTargets } from "../features/objects";
import { MoveEffect } from "../features/systems";
import { size, some, upper } from "../lib/format";
import { addressOf } from "../lib/rows";
import { isOff, memberStyle, silentNodes, systemStyle } from "../lib/states";
import { notesOf } from "../lib/tags";
import { type Found, find, findMoves, findRelated, type Target } from "./find";

let isOpen = false;
const listeners = new Set<() => void>();
function set(open: boolean): void {
  isOpen = open;
  for (const listener of listeners) listener();
}
export const openPalette = (): void => set(true);
export const closePalette = (): void => set(false);
const subscribe = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};

const PAGES: [string, string, string][] = [
  ["Overview", "/", "g o"],
  ["Systems", "/systems", "g s"],
  ["Applications", "/applications", "g c"],
  ["Nodes", "/nodes", "g n"],
  ["Storage", "/storage", "g d"],
  ["Network", "/network", "g w"],
  ["Protection", "/protection", "g p"],
  ["Events", "/events", "g e"],
  ["Jobs", "/jobs", "g j"],
  ["Recycle bin", "/trash", ""],
  ["Sources", "/sources", ""],
  ["Alarms", "/alarms", "g a"],
  ["Projects", "/projects", "g t"],
  ["Proposals", "/proposals", "g r"],
  ["Access", "/access", "g k"],
  ["All objects", "/objects", ""],
  ["Your account", "/account", ""],
  ["New VM", "/systems/new", "n"],
];
const IMPORT: (typeof PAGES)[number] = ["Import a virtual machine", "/systems?import=yes", ""];

export function Palette() {
  const open = useSyncExternalStore(subscribe, () => isOpen);
  if (!open) return null;
  return (
    <Modal
      opened
      onClose={closePalette}
      closeOnClickOutside
      withCloseButton={false}
      size={820}
      padding={0}
      yOffset="9vh"
      transitionProps={{ duration: 120 }}
      attributes={{ content: { "aria-label": "Find or do anything" } }}
    >
      <Body close={closePalette} />
    </Modal>
  );
}

/** Kinds whose objects `useTargets` finds, and alarms, whose names say nothing. */
const WITH_OWN_PAGES: Kind[] = ["system", "node", "network", "pool", "alarm"];

function toTarget({ kind, name }: Resource<"network"> | Resource<"pool">): Target {
  const to = `/${kind === "pool" ? "storage" : kind}/${name}`;
  return { name, beside: kind, glyph: "runs", to, actions: [], also: [] };
}

function useTargets(): Target[] {
  const networks = useResources("network").resources;
  const pools = useResources("pool").resources;
  const allSystems = useResources("system").resources;
  const members = useMembers();
  const { identity } = useConnection();
  return useMemo(() => {
    const silent = silentNodes(members);
    const can = (action: Action) => may(identity?.scope, action.scope);
    const systems = allSystems.map((system): Target => {
      const { name, state } = system;
      const look = systemStyle(system, silent);
      const { start, shutdown, restart, pause, resume, reset, stop } = actions;
      const verbs =
        state === "running"
          ? [shutdown, restart, pause, reset, stop]
          : state === "paused"
            ? [resume, reset, stop]
            : isOff(system)
              ? [start]
              : [];
      const also: Target["also"] =
        state === "running" ? [{ words: "console", label: `Console of ${name}`, to: `/systems/${name}/console` }] : [];
      also.push(
        { words: "snapshots revert", label: `Snapshots of ${name}`, to: `/systems/${name}/snapshots` },
        { words: "backups restore", label: `Backups of ${name}`, to: `/protection?show=${name}` },
        { words: "settings edit", label: `Settings of ${name}`, to: `/objects/system?show=${name}` },
      );
      if (members.length > 1)
        also.push({
          words: "why placement",
          label: `Why is ${name} on ${nodeOf(system)}?`,
          to: `/systems/${name}?why=yes`,
          isQuestion: true,
        });
      return {
        name,
        beside: `${look.word.toLowerCase()} on ${nodeOf(system)}`,
        glyph: look.glyph,
        to: `/systems/${name}`,
        actions: verbs.map((verb) => verb(name)).filter(can),
        also,
      };
    });
    const nodes = members.map((member): Target => {
      const { name } = member;
      const also: Target["also"] =
        member.parked || members.length < 2
          ? []
          : [{ words: "drain park", label: `Drain ${name}`, to: `/nodes/${name}/park` }];
      if (members.length > 1)
        also.push({
          words: "what if fails lose",
          label: `What if ${name} fails?`,
          to: `/?lose=${name}`,
          isQuestion: true,
        });
      return {
        name,
        beside: `node, ${memberStyle(member).word.toLowerCase()}`,
        glyph: memberStyle(member).glyph,
        to: `/nodes/${name}`,
        actions: member.parked ? [actions.unpark(name)].filter(can) : [],
        also,
      };
    });
    const rest = [...networks, ...pools].map(toTarget);
    const pages = [...PAGES, ...(may(identity?.scope, "write") ? [IMPORT] : [])].map(
      ([name, to, keys]): Target => ({ name, beside: keys, to, actions: [], also: [], isPage: true }),
    );
    return [...pages, ...nodes, ...systems, ...rest].filter(({ to }) => mayOpen(to, identity));
  }, [allSystems, networks, pools, members, identity]);
}

function useMoves(text: string): Found[] {
  const allSystems = useResources("system").resources;
  const members = useMembers();
  const { identity } = useConnection();
  if (!may(identity?.scope, "write")) return [];
  const systems = allSystems
    .filter((system) => system.spec.type !== "container")
    .map((system) => ({ name: system.name, node: nodeOf(system) }));
  return findMoves(
    text,
    systems,
    members.filter((one) => memberStyle(one).glyph === "runs").map((one) => one.name),
  );
}

const ICONS: Record<string, typeof IconPower> = {
  Start: IconPlayerPlay,
  Resume: IconPlayerPlay,
  Pause: IconPlayerPause,
  Restart: IconRefresh,
  Reset: IconRefresh,
  "Shut down": IconPower,
  "Power off": IconPower,
};

/** By the first word of a label. */
const PAGE_ICONS: typeof ICONS = {
  Console: IconTerminal2,
  Snapshots: IconCamera,
  Backups: IconShieldCheck,
  Why: IconHelpCircle,
  What: IconFlask,
};

function Icon({ of: { action, label } }: { of: Found }) {
  const Shape = (action ? ICONS[action.label] : PAGE_ICONS[label.split(" ")[0]!]) ?? IconArrowRight;
  return <Shape size={15} stroke={1.75} className="icon" />;
}

/** The description, tags and hardware of a system. */
function Summary({ name }: { name: string }) {
  const system = useResource("system", name);
  if (!system) return null;
  const { description } = notesOf(system);
  const address = addressOf(system);
  return (
    <>
      {description && <p className="wrapped">{description}</p>}
      <div className="facts">
        <span>Node</span> <span>{nodeOf(system)}</span>
        <span>Size</span>{" "}
        <span>
          {some(system.spec.cpus, "CPU")}, {size(system.spec.memory_bytes)}
        </span>
        {address && (
          <>
            <span>Address</span> <span>{address}</span>
          </>
        )}
      </div>
      <div>
        <TagList resource={system} />
      </div>
    </>
  );
}

function Body({ close }: { close: () => void }) {
  const [text, setText] = useState("");
  const [at, setAt] = useState(0);
  const navigate = useNavigate();
  const router = useRouter();
  const [moves, targets] = [useMoves(text), [...useTargets(), ...useObjectTargets(WITH_OWN_PAGES)]];
  const others = find(text, targets);
  const found = [...moves, ...(moves[0] && !others.length ? findRelated(moves[0], targets) : others)];
  const words = text.split(/\s+/);
  const { run, busy, step, refused } = useRun(close);
  const chosen: Found | undefined = found[Math.min(at, found.length - 1)];
  const list = useRef<HTMLDivElement>(null);
  const obstacle = useObstacle();
  const why = chosen?.action && obstacle(chosen.action);

  // biome-ignore lint/correctness/useExhaustiveDependencies: another text has other results
  useEffect(() => {
    setAt(0);
  }, [text]);
  // biome-ignore lint/correctness/useExhaustiveDependencies: the selected element depends on `at`
  useEffect(() => {
    list.current?.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" });
  }, [at]);

  const go = (to: string) => {
    close();
    if (to.includes("?")) router.history.push(to);
    else void navigate({ to: to as "/" });
  };
  const [asked, setAsked] = useState<Action>();
  const take = (one: Found | undefined, opens: boolean) => {
    if (!one || busy || (one.action && !opens && obstacle(one.action))) return;
    if (one.action?.ask && !opens) setAsked(one.action);
    else if (one.action && !opens) void run(one.action);
    else go(one.to);
  };
  const key = (event: React.KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) setAt((now) => Math.max(0, Math.min(found.length - 1, now + step)));
    else if (event.key === "Enter") take(chosen, event.altKey);
    else return;
    event.preventDefault();
  };

  if (asked)
    return (
      // Enter that is held down since the choice must not confirm it.
      // biome-ignore lint/a11y/noStaticElementInteractions: handles the keys of the buttons inside
      <div className="palette-sure stack" onKeyDown={(event) => event.repeat && event.preventDefault()}>
        <h2 className="box-title">{asked.ask!.title}</h2>
        <p className="s2">{asked.ask!.about}</p>
        <Cmd text={asked.command} />
        <div className="row">
          <ActionButton action={asked} look="pri" isConfirmed isFirst done={close} />
          <button type="button" className="btn quiet" onClick={() => setAsked(undefined)}>
            Cancel
          </button>
        </div>
      </div>
    );
  return (
    <div className="palette">
      <label className="palette-text">
        <IconSearch size={18} stroke={1.75} className="icon s3" />
        <input
          data-autofocus
          autoFocus
          value={text}
          onChange={(event) => setText(event.target.value)}
          onKeyDown={key}
          placeholder="Name, page, or action like “start web-3”"
          aria-label="Find or do anything"
          role="combobox"
          aria-expanded
          aria-controls="found"
          aria-activedescendant={chosen ? `found-${found.indexOf(chosen)}` : undefined}
          spellCheck={false}
          autoComplete="off"
        />
        <span className="s3 small optional">Esc closes</span>
      </label>
      <div className="palette-found" id="found" role="listbox" aria-label="Results" ref={list}>
        {found.length === 0 && <p className="nothing">No matches.</p>}
        {found.map((one, index) => (
          <div key={one.group + one.label + one.to} role="presentation">
            {one.group !== found[index - 1]?.group && <div className="s3 small palette-group">{one.group}</div>}
            {/* biome-ignore lint/a11y/useFocusableInteractive: the focus stays in the field */}
            {/* biome-ignore lint/a11y/useKeyWithClickEvents: the field handles the keys */}
            <div
              id={`found-${index}`}
              role="option"
              aria-selected={one === chosen}
              className="palette-item"
              onPointerMove={() => setAt(index)}
              onClick={() => take(one, false)}
            >
              {one.glyph ? <Glyph shape={one.glyph} /> : <Icon of={one} />}
              <span className="ell">
                <Marked text={one.label} words={words} />
              </span>
              <span className="s3 small end">{one.group === "Questions" ? "changes nothing" : one.beside}</span>
              {one === chosen && <kbd className="optional">↵</kbd>}
            </div>
          </div>
        ))}
      </div>
      <div className="palette-plan stack">
        {chosen && (
          <>
            <h2 className="box-title">{chosen.label}</h2>
            {chosen.glyph && <p className="s2">{upper(chosen.beside)}</p>}
            {chosen.action?.ask && <p className="s2">{chosen.action.ask.about}</p>}
            {!chosen.action && chosen.to.startsWith("/systems/") && <Summary name={chosen.name} />}
            {chosen.target && <MoveEffect system={chosen.name} to={chosen.target} />}
            {why && <p className="warn">{why}</p>}
            {busy && <p className="busy">{step}</p>}
            {refused && (
              <p className="refused" role="alert">
                {refused}
              </p>
            )}
            <div className="palette-foot stack">
              {chosen.action && <Cmd text={chosen.action.command} />}
              <p className="s3 small">
                <kbd>↵</kbd>{" "}
                {chosen.action ? (
                  <>
                    runs it <kbd>Alt ↵</kbd> opens {chosen.name}
                  </>
                ) : (
                  "opens it"
                )}
              </p>
            </div>
          </>
        )}
      </div>
    </div>
  );
}
