//! The frame around every page: the sidebar with quorum and nodes, the timeline, and global keyboard shortcuts.

import { Modal } from "@mantine/core";
import {
  IconBell,
  IconChecklist,
  IconCube,
  IconDatabase,
  IconFolders,
  IconHistory,
  IconKey,
  IconLayoutDashboard,
  IconSearch,
  IconServer2,
  IconShieldCheck,
  IconStack2,
  IconTopologyStar3,
} from "@tabler/icons-react";
import { Link, Navigate, Outlet, useLocation, useNavigate, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect, useState } from "react";
import { may } from "../api/action";
import {
  useCluster,
  useConnection,
  useHeard,
  useJoinRequests,
  useLog,
  useMembers,
  useQuorum,
  useSilence,
} from "../api/live";
import { useResources } from "../api/resources";
import { isTenant, mayOpen } from "../api/rights";
import type { Node } from "../api/schema";
import { CommandHint, isInDialog, isTyping } from "../components/ActionButton";
import { Bar, Waiting } from "../components/basics";
import { ErrorBoundary, onDemand, ScriptErrors } from "../components/ErrorBoundary";
import { OpenFlow } from "../components/FlowButton";
import { Glyph, Ring, showIcon } from "../components/Glyph";
import { SignIn } from "../features/access";
import { useMemberStyle, useScore } from "../features/alarms";
import { JobCounts, JobsDrawer, Timeline, useJobCounts, useTravel } from "../features/events";
import { exposedOf } from "../features/protection";
import { UndoNotice } from "../features/trash";
import { useAt } from "../lib/at";
import { count, listed, span } from "../lib/format";
import { hostMemory } from "../lib/memory";
import { active } from "../lib/problems";
import { useInProject } from "../lib/projects";
import type { Glyph as Shape } from "../lib/states";
import { ManualLink } from "./ManualLink";
import { closePalette, openPalette, Palette } from "./Palette";
import { ProjectMenu } from "./ProjectMenu";
import type { Search } from "./router";
import { UserMenu } from "./UserMenu";

const NAV = [
  { to: "/", name: "Overview", icon: IconLayoutDashboard, key: "o" },
  { to: "/systems", name: "Systems", icon: IconServer2, key: "s" },
  { to: "/applications", name: "Applications", icon: IconCube, key: "c" },
  { to: "/nodes", name: "Nodes", icon: IconStack2, key: "n" },
  { to: "/storage", name: "Storage", icon: IconDatabase, key: "d" },
  { to: "/network", name: "Network", icon: IconTopologyStar3, key: "w" },
  { to: "/protection", name: "Protection", icon: IconShieldCheck, key: "p" },
  { to: "/events", name: "Events", icon: IconHistory, key: "e" },
  { to: "/alarms", name: "Alarms", icon: IconBell, key: "a" },
  { to: "/projects", name: "Projects", icon: IconFolders, key: "t" },
  { to: "/proposals", name: "Proposals", icon: IconChecklist, key: "r" },
  { to: "/access", name: "Access", icon: IconKey, key: "k" },
] as const;
/** Tabs of phones: what an operator on call needs. The search finds the other pages. */
const ON_PHONES = ["/", "/systems", "/alarms", "/events", "/proposals"].map((to) => NAV.find((one) => one.to === to)!);
/** Nodes that have a row in the sidebar; beyond, each is a glyph. */
const ROWS_MAX = 12;

const Script = onDemand(() => import("./Script"));

export function Frame() {
  const { identity } = useConnection();
  const at = useAt();
  const isAllowed = useLocation({ select: ({ pathname }) => mayOpen(pathname, identity) });
  const { wall } = useSearch({ strict: false }) as Search;
  const [keys, setKeys] = useState(false);
  const [isJobs, setJobs] = useState(false);
  const showKeys = useCallback(() => setKeys(true), []);
  const [isScript, setScript] = useState(false);
  const mayChange = may(identity?.scope, "operate");
  const showScript = useCallback(() => mayChange && setScript(true), [mayChange]);
  const toggleJobs = useCallback(() => setJobs((now) => !now), []);
  useKeys(showKeys, toggleJobs, showScript);
  return (
    <>
      <a href="#main" className="hidden skip">
        Skip to content
      </a>
      <div className={`app ${at === undefined ? "" : "past"} ${wall ? "wall" : ""}`}>
        <aside className="side" aria-label="Cluster">
          <ErrorBoundary part="The sidebar">
            <Side />
          </ErrorBoundary>
        </aside>
        {/* A page is drawn before the rights of the user are known. */}
        {isAllowed ? <Outlet key={String(isTenant(identity))} /> : <Navigate to="/systems" replace />}
        <ErrorBoundary part="The timeline">
          <Timeline jobs={{ isOpen: isJobs, toggle: toggleJobs }} script={mayChange ? showScript : undefined} />
        </ErrorBoundary>
        {isJobs && (
          <ErrorBoundary part="The list of jobs" isOver close={toggleJobs}>
            <JobsDrawer close={toggleJobs} />
          </ErrorBoundary>
        )}
        <Tabs />
      </div>
      <ErrorBoundary part="The notice" isOver>
        <UndoNotice />
      </ErrorBoundary>
      <ErrorBoundary part="The command preview" isOver>
        <CommandHint />
      </ErrorBoundary>
      <ErrorBoundary part="The search" isOver close={closePalette}>
        <Palette />
      </ErrorBoundary>
      {keys && (
        <Modal opened onClose={() => setKeys(false)} title={<b>Keyboard shortcuts</b>} size={520}>
          <Keys />
        </Modal>
      )}
      {isScript && (
        <ErrorBoundary part="The script" isOver close={() => setScript(false)}>
          <Modal
            opened
            onClose={() => setScript(false)}
            title={<b className="say">Your changes as a script</b>}
            size={984}
            padding={24}
            centered
          >
            <Script fallback={<Waiting rows={6} />} />
          </Modal>
        </ErrorBoundary>
      )}
      <OpenFlow />
      <SignIn />
      <ScriptErrors />
    </>
  );
}

function useRing() {
  const quorum = useQuorum();
  const silence = useSilence();
  const heard = useHeard();
  const isLost = !!quorum?.degraded;
  const shape = heard.join();
  useEffect(() => {
    showIcon(
      shape.split(",").map((one) => one === "true"),
      !isLost,
    );
  }, [shape, isLost]);
  return { heard, isLost, grey: !!silence || (!quorum && !isTenant()) };
}

function Side() {
  const at = useAt();
  const cluster = useCluster();
  const { heard, isLost, grey } = useRing();
  const systems = useInProject(useResources("system").resources);
  const members = useMembers();
  const { data: asked } = useJoinRequests();
  const counts: Record<string, number | undefined> = {
    Systems: systems.length,
    Applications: useInProject(useResources("stack").resources).length,
    Nodes: members.length,
  };
  const { identity } = useConnection();
  const pending = usePending();
  const isShown: Record<string, boolean | undefined> = {
    Alarms: useResources("alarm").ready,
    Projects: useResources("project").resources.length > 0,
    Proposals: useResources("proposal").resources.length > 0,
  };
  const wrong = useActive();
  const exposed = exposedOf(useScore());
  const alone = heard.length < 2;
  const voters = alone
    ? !cluster?.cluster
      ? "no cluster"
      : members.length < 2
        ? "single-node cluster"
        : "1 voter"
    : `${heard.filter(Boolean).length} of ${heard.length} voters`;
  return (
    <>
      <Link to="/" className="brand">
        <Ring heard={heard} grey={grey} />
        <span className="grow">
          <b className="ell">{isTenant(identity) ? "ACP" : (cluster?.cluster?.name ?? members[0]?.name ?? "ACP")}</b>
          <small className={isLost ? "warn" : ""}>
            {grey
              ? "no connection"
              : isTenant(identity)
                ? listed(Object.keys(identity?.rights?.projects ?? {}), 2)
                : voters}
          </small>
        </span>
      </Link>
      <ProjectMenu />
      <nav className="nav" aria-label="Pages">
        {NAV.filter((one) => mayOpen(one.to, identity) && (isShown[one.name] ?? true)).map(
          ({ to, name, icon: Icon }) => (
            <Link key={to} to={to} activeOptions={{ exact: to === "/", includeSearch: false }}>
              <Icon size={17} stroke={1.75} />
              {name}
              {counts[name] ? <span className="n">{count(counts[name])}</span> : null}
              {name === "Protection" && exposed > 0 && <span className="n flag">{exposed}</span>}
              {name === "Alarms" && wrong > 0 && <span className="n flag">{wrong}</span>}
              {name === "Proposals" && pending > 0 && <span className="n flag">{pending}</span>}
              {name === "Access" && !!asked?.items.length && <span className="n flag">{asked.items.length}</span>}
            </Link>
          ),
        )}
      </nav>
      {!isTenant(identity) && (
        <h2>
          <span>{at === undefined ? "Nodes" : "Nodes now"}</span>
          {at === undefined && <span>Memory</span>}
        </h2>
      )}
      <Members members={isTenant(identity) ? [] : members} />
      <UserMenu />
      <ManualLink />
    </>
  );
}

const RANK: Shape[] = ["down", "warn", "unknown", "parked", "runs"];

/** Dropping the link of a system on a node opens the plan of its migration. */
function useDrop() {
  const navigate = useNavigate();
  const [over, setOver] = useState("");
  return (node: string) => ({
    "data-over": over === node || undefined,
    onDragOver: (event: React.DragEvent) => {
      if (!event.dataTransfer.types.includes("text/uri-list")) return;
      event.preventDefault();
      setOver(node);
    },
    onDragLeave: () => setOver(""),
    onDrop: (event: React.DragEvent) => {
      event.preventDefault();
      setOver("");
      const { pathname = "" } = URL.parse(event.dataTransfer.getData("text/uri-list")) ?? {};
      const name = /^\/systems\/([^/]+)$/.exec(pathname)?.[1];
      if (name)
        void navigate({
          to: "/systems/$name/move",
          params: { name: decodeURIComponent(name) },
          search: { show: node },
        });
    },
  });
}

function Members({ members }: { members: Node[] }) {
  const hosts = useResources("node").resources;
  const drop = useDrop();
  const lookOf = useMemberStyle();
  const rank = (member: Node) => RANK.indexOf(lookOf(member).glyph);
  if (members.length > ROWS_MAX)
    return (
      <div className="members many">
        {[...members]
          .sort((a, b) => rank(a) - rank(b))
          .map((member) => (
            <Link
              key={member.uid}
              to="/nodes/$name"
              params={{ name: member.name }}
              title={`${member.name}: ${lookOf(member).word}`}
              {...drop(member.name)}
            >
              <Glyph shape={lookOf(member).glyph} title={member.name} />
            </Link>
          ))}
      </div>
    );
  return (
    <div className="members">
      {members.map((member) => {
        const { glyph, word } = lookOf(member);
        const used = hostMemory(hosts.find((one) => one.uid === member.uid))?.used;
        return (
          <Link
            key={member.uid}
            to="/nodes/$name"
            params={{ name: member.name }}
            className="member"
            {...drop(member.name)}
          >
            <Glyph shape={glyph} title={word} />
            <b className="ell">{member.name}</b>
            {(glyph === "runs" || glyph === "warn") && used !== undefined ? (
              <>
                <Bar part={used} />
                <span className="s3 end num">{Math.round(used * 100)}%</span>
              </>
            ) : (
              <span className="s3" style={{ gridColumn: "3 / 5" }}>
                {word.toLowerCase()} {glyph !== "parked" && member.for_ms ? span(member.for_ms) : ""}
              </span>
            )}
          </Link>
        );
      })}
    </div>
  );
}

/** The number of problems with an active alarm. */
const useActive = (): number => active(useResources("alarm").resources, useScore()).length;

const usePending = (): number => useResources("proposal").resources.filter(({ state }) => state === "pending").length;

function Tabs() {
  const { identity } = useConnection();
  const pending = usePending();
  const wrong = useActive();
  const { running, failed } = useJobCounts();
  const pages = ON_PHONES.filter(({ to }) => mayOpen(to, identity) && (to !== "/proposals" || pending > 0));
  return (
    <nav className="tabs" aria-label="Pages" style={{ "--tabs": pages.length + 1 } as React.CSSProperties}>
      {running + failed > 0 && (
        <Link to="/jobs" className="tabs-jobs">
          <JobCounts />
        </Link>
      )}
      {pages.map(({ to, name, icon: Icon }) => (
        <Link key={to} to={to} activeOptions={{ exact: to === "/", includeSearch: false }}>
          <Icon size={21} stroke={1.75} />
          {name}
          {to === "/alarms" && wrong > 0 && <span className="flag">{wrong}</span>}
          {to === "/proposals" && <span className="flag">{pending}</span>}
        </Link>
      ))}
      <button type="button" onClick={openPalette}>
        <IconSearch size={21} stroke={1.75} />
        Search
      </button>
    </nav>
  );
}

const DAY_MS = 86_400_000;

function useKeys(showKeys: () => void, toggleJobs: () => void, showScript: () => void): void {
  const navigate = useNavigate();
  const travel = useTravel();
  const at = useAt();
  const { pathname } = useLocation();
  const { entries } = useLog();
  // biome-ignore lint/correctness/useExhaustiveDependencies: a `g` that was pressed on another page is forgotten
  useEffect(() => {
    let isGo = false;
    const newest = entries[0]?.index ?? 0;
    const moved = (index: number | undefined) => travel(!index || index >= newest ? undefined : Math.max(1, index));
    const aDay = (way: 1 | -1) => {
      const here = entries.find((one) => one.index <= (at ?? newest))?.time_ms ?? Date.now();
      moved(entries.find((one) => (one.time_ms ?? 0) <= here + way * DAY_MS)?.index ?? entries.at(-1)?.index);
    };
    const onKey = (event: KeyboardEvent) => {
      if ((event.ctrlKey || event.metaKey) && event.key === "k") {
        event.preventDefault();
        return openPalette();
      }
      if (
        event.ctrlKey ||
        event.metaKey ||
        event.altKey ||
        event.defaultPrevented ||
        isTyping(event) ||
        isInDialog(event)
      )
        return;
      const page = isGo && [...NAV, { to: "/jobs", key: "j" } as const].find((one) => one.key === event.key);
      isGo = event.key === "g";
      if (page) void navigate({ to: page.to });
      else if (event.key === "/") openPalette();
      else if (event.key === "?") showKeys();
      else if (event.key === "J") toggleJobs();
      else if (event.key === "S") showScript();
      else if (event.key === "n") void navigate({ to: "/systems/new" });
      else if (event.key === ",") moved((at ?? newest) - 1);
      else if (event.key === "." && at !== undefined) moved(at + 1);
      else if (event.key === "<" || event.key === ";") aDay(-1);
      else if ((event.key === ">" || event.key === ":") && at !== undefined) aDay(1);
      else if (event.key === "Escape" && at !== undefined) travel(undefined);
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [navigate, travel, at, pathname, entries, showKeys, toggleJobs, showScript]);
}

function Keys() {
  const rows = [
    ["Ctrl K  or  /", "search for objects, pages and actions"],
    [
      "g, then o s n d w p e a t r k j",
      "overview, systems, nodes, storage, network, protection, events, alarms, projects, proposals, access, jobs",
    ],
    ["j k  or arrows", "next row, previous row"],
    ["Space, Enter, Esc", "select, open, back"],
    ["Shift J, Shift S", "show the jobs, your changes as a script"],
    ["f, n, t", "filter, new system, console"],
    [",  .", "one event back or forward in time; with Shift, one day"],
    ["C, Shift C", "copy the focused action as acpctl, as curl"],
    ["Ctrl ]", "leave a console, which receives all other keys"],
  ];
  return (
    <table>
      <tbody>
        {rows.map(([keys, what]) => (
          <tr key={keys}>
            <td>
              <kbd>{keys}</kbd>
            </td>
            <td style={{ whiteSpace: "normal" }}>{what}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
