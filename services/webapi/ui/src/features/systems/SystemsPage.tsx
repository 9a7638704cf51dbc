//! The list of systems: filter, groups, selection, bulk actions, and a panel with one system.

import { SegmentedControl } from "@mantine/core";
import { IconLayoutGrid, IconList, IconTrash, IconUpload } from "@tabler/icons-react";
import { Link, useLocation, useNavigate, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect, useMemo, useRef, useState } from "react";
import { may } from "../../api/action";
import { useConnection, useMembers } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import { Page, Panel } from "../../app/Page";
import type { Search } from "../../app/router";
import { Waiting } from "../../components/basics";
import { ErrorBoundary, onDemand } from "../../components/ErrorBoundary";
import { FileDrop } from "../../components/FileDrop";
import { Glyph } from "../../components/Glyph";
import { matches, parse, wrong } from "../../lib/filter";
import { some } from "../../lib/format";
import { useInProject } from "../../lib/projects";
import { rowsOf } from "../../lib/rows";
import { silentNodes, systemStyle } from "../../lib/states";
import { fieldNames, fieldsOf } from "../../lib/systemFields";
import { Bulk } from "./Bulk";
import { FilterField } from "./FilterField";
import { SystemPanel } from "./SystemPanel";
import { SystemTable } from "./SystemTable";
import { TileSize } from "./TileSize";

const Create = onDemand(() => import("./Create"));
const Screens = onDemand(() => import("./ScreenWall"));
const ImportMachine = onDemand(() => import("./ImportMachine"));

/** A filter that has not changed for so long is not being typed. */
const SETTLED_MS = 1_000;

export function SystemsPage() {
  const { resources: all, ready } = useResourcesAt("system");
  const systems = useInProject(all);
  const members = useMembers();
  const search = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const isNew = useLocation().pathname === "/systems/new";
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
  const silent = useMemo(() => silentNodes(members), [members]);
  const set = useCallback(
    (change: Partial<Search>) =>
      void navigate({ to: ".", search: (now: Search) => ({ ...now, ...change }), replace: true }),
    [navigate],
  );

  const { where = "", show, group = "node", sort, view, wall } = search;
  const isWall = view === "screens";
  const look = (next: string) =>
    set({
      view: next === "screens" ? "screens" : undefined,
      group: next === "flat" || next === "tag" ? next : undefined,
      show: undefined,
    });
  const conditions = useMemo(() => parse(where), [where]);
  const fields = useCallback(() => systems.map((system) => fieldsOf(system, silent)), [systems, silent]);
  const fault = wrong(conditions, fieldNames(systems, conditions));
  const shown = useMemo(() => {
    if (fault || !conditions.length) return fault ? [] : systems;
    return systems.filter((system) => matches(conditions, fieldsOf(system, silent)));
  }, [systems, silent, conditions, fault]);
  const rows = useMemo(() => rowsOf(shown, systems, group, sort), [shown, systems, group, sort]);
  // Bulk actions apply to visible rows only. What a filter hides leaves the selection, unless the filter is still being typed.
  const chosen = useMemo(() => shown.filter((one) => selected.has(one.uid)), [shown, selected]);
  const visible = useRef(chosen);
  visible.current = chosen;
  // biome-ignore lint/correctness/useExhaustiveDependencies: the timer starts again with each change of the filter
  useEffect(() => {
    const timer = setTimeout(() => setSelected(new Set(visible.current.map((one) => one.uid))), SETTLED_MS);
    return () => clearTimeout(timer);
  }, [where]);
  const opened = systems.find((one) => one.name === show);
  const close = useCallback(() => set({ show: undefined }), [set]);
  const mayImport = may(useConnection().identity?.scope, "write") && search.at === undefined && !wall;
  const [dropped, setDropped] = useState<File>();
  const isImport = mayImport && !!search.import && !isNew;
  const closeImport = () => set({ import: undefined });
  const closeNew = () => void navigate({ to: "/systems" });
  const drop = (file?: File) => {
    setDropped(file);
    void navigate({ to: "/systems", search: (now: Search) => ({ ...now, import: "yes" }) });
  };
  useEffect(() => {
    if (!isImport) setDropped(undefined);
  }, [isImport]);

  return (
    <Page
      title="Systems"
      fixed
      panel={
        opened && (
          <Panel title={<PanelTitle system={opened} silent={silent} />} close={close}>
            <SystemPanel system={opened} silent={silent} key={opened.uid} />
          </Panel>
        )
      }
    >
      <h1 className="hidden">Systems</h1>
      {!wall && (
        <div className="row" style={{ gap: 12, marginBottom: isWall ? 12 : 4 }}>
          <FilterField
            value={where}
            change={(next) => set({ where: next || undefined })}
            fields={fields}
            all={systems.length}
            fault={fault}
            shown={shown.length}
          />
          {isWall && <span className="s2 optional">Problems first, updated every 5 s</span>}
          {isWall && <TileSize />}
          <span className="optional">
            <SegmentedControl
              aria-label="View"
              value={view ?? group}
              onChange={look}
              data={[
                { value: "flat", label: "List" },
                { value: "node", label: "By node" },
                { value: "tag", label: "By tag" },
                { value: "screens", label: "Screens" },
              ]}
            />
          </span>
          <button
            type="button"
            className="btn phone"
            aria-label={isWall ? "Show the list" : "Show the screens"}
            onClick={() => look(isWall ? "node" : "screens")}
          >
            {isWall ? <IconList size={18} stroke={1.75} /> : <IconLayoutGrid size={18} stroke={1.75} />}
          </button>
          <Link to="/trash" className="btn" aria-label="Recycle bin" title="Recycle bin">
            <IconTrash size={15} stroke={1.75} className="icon" />
          </Link>
          {mayImport && (
            <button
              type="button"
              className="btn"
              aria-label="Import"
              aria-haspopup="dialog"
              title="Import a virtual machine"
              onClick={() => set({ import: "yes" })}
            >
              <IconUpload size={15} stroke={1.75} className="icon" />
              <span className="optional">Import</span>
            </button>
          )}
        </div>
      )}
      {!ready && !shown.length ? (
        <Waiting rows={10} />
      ) : !systems.length ? (
        <div className="nothing">
          <p className="say">No systems yet.</p>
          <Link to="/systems/new" className="btn pri">
            Create your first VM
          </Link>
        </div>
      ) : !shown.length ? (
        <div className="nothing">
          <p>
            {fault ?? "No matches."} {some(systems.length, "system")} without the filter.
          </p>
          <button type="button" className="btn" onClick={() => set({ where: undefined })}>
            Clear filter
          </button>
        </div>
      ) : isWall ? (
        <Screens systems={shown} silent={silent} fallback={<Waiting rows={10} />} />
      ) : (
        <SystemTable
          rows={rows}
          isWhole={ready}
          grouping={group}
          where={where}
          sort={sort}
          sortBy={(next) => set({ sort: next })}
          silent={silent}
          selected={chosen}
          select={setSelected}
          show={show}
          open={(name) => set({ show: name })}
        />
      )}
      <Bulk systems={chosen} clear={() => setSelected(new Set())} />
      {isNew ? (
        <ErrorBoundary part="The dialog" isOver close={closeNew}>
          <Create close={closeNew} importMachine={drop} />
        </ErrorBoundary>
      ) : isImport ? (
        <ErrorBoundary part="The import" isOver close={closeImport}>
          <ImportMachine dropped={dropped} close={closeImport} />
        </ErrorBoundary>
      ) : (
        mayImport && <FileDrop title="Drop the file to import it" take={drop} />
      )}
    </Page>
  );
}

function PanelTitle({ system, silent }: { system: Resource<"system">; silent: ReadonlySet<string> }) {
  const { glyph, word } = systemStyle(system, silent);
  return (
    <>
      <Glyph shape={glyph} title={word} />{" "}
      <Link to="/systems/$name" params={{ name: system.name }}>
        {system.name}
      </Link>
    </>
  );
}
