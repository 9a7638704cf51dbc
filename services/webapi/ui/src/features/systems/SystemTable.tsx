//! The table of systems: virtual rows, sorting, selection, and the keys that work in it.

// biome-ignore-all lint/a11y/useSemanticElements: virtual rows are positioned one by one, which a table does not allow
// biome-ignore-all lint/a11y/useFocusableInteractive: the table has one focus, and the arrow keys choose a row
// biome-ignore-all lint/a11y/useKeyWithClickEvents: the table handles the keys of all rows

import { IconCube } from "@tabler/icons-react";
import { Link, useNavigate } from "@tanstack/react-router";
import { useVirtualizer } from "@tanstack/react-virtual";
import { useCallback, useEffect, useMemo, useRef } from "react";
import { nodeOf, type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { isInDialog, isTyping } from "../../components/ActionButton";
import { Bar, Checkbox, Marked, NodeLink, Time } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Spark } from "../../components/Spark";
import { TagList } from "../../components/Tags";
import { useStableRows } from "../../components/useStableRows";
import { parse } from "../../lib/filter";
import { size, some } from "../../lib/format";
import { useIsPhone } from "../../lib/hooks";
import { memoryShare } from "../../lib/memory";
import { addressOf, type Group, type Grouping, nextSort, type Row, rowKey } from "../../lib/rows";
import { type StatusStyle, systemStyle } from "../../lib/states";
import { notesOf } from "../../lib/tags";
import { copiesOf, isOfSystem } from "../protection";

const ROW = 32;
const GROUP = 40;
/** Rows are as high as a finger on a phone. */
const ROW_PHONE = 52;
const COLUMNS = ["Name", "State", "Tags", "Node", "CPU", "Memory", "Address"];
const ON_PHONES = ["Name", "State"];

interface Props {
  rows: Row[];
  /** Until all systems are loaded, rows cannot be clicked: others will appear between them. */
  isWhole: boolean;
  grouping: Grouping;
  /** The filter: its change is shown at once. */
  where: string;
  sort: string | undefined;
  sortBy: (sort: string | undefined) => void;
  silent: ReadonlySet<string>;
  /** The visible rows that are selected. */
  selected: Resource<"system">[];
  select: (uids: ReadonlySet<string>) => void;
  show: string | undefined;
  open: (name: string | undefined) => void;
}

/** The time of the newest backup of each system. */
function useBackupTimes(): Map<string, number> {
  const backups = useResources("backup", { refetchInterval: 60_000 }).resources;
  return useMemo(() => {
    const all = backups
      .filter(isOfSystem)
      .map((backup) => copiesOf(backup))
      .filter((one) => one.taken && !one.from);
    return new Map(all.sort((a, b) => a.taken! - b.taken!).map((one) => [one.system, one.taken!]));
  }, [backups]);
}

export function SystemTable({
  rows: all,
  isWhole,
  grouping,
  where,
  sort,
  sortBy,
  silent,
  selected: chosen,
  select,
  show,
  open,
}: Props) {
  // Unless the groups are nodes, each row names its node.
  const isFlat = grouping !== "node";
  const { items: rows, pointer } = useStableRows(all, rowKey, [where, sort, grouping, isWhole].join("|"));
  const selected = useMemo(() => new Set(chosen.map((one) => one.uid)), [chosen]);
  const words = useMemo(() => parse(where).flatMap((one) => one.parts ?? []), [where]);
  const backups = useBackupTimes();
  const box = useRef<HTMLDivElement>(null);
  const navigate = useNavigate();
  const isPhone = useIsPhone();
  // Heights are measured anew when a group is at another place.
  const groups = useMemo(() => rows.flatMap((row, at) => ("group" in row ? at : [])).join(), [rows]);
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new function makes the virtualizer measure again
  const getItemKey = useCallback((at: number) => at, [groups, isPhone]);
  const virtual = useVirtualizer({
    getItemKey,
    count: rows.length,
    getScrollElement: () => box.current,
    estimateSize: (at) => ("group" in rows[at]! ? GROUP : isPhone ? ROW_PHONE : ROW),
    overscan: 12,
  });
  const systems = useMemo(
    () => [...new Set(rows.flatMap((row) => ("system" in row && !row.isGone ? [row.system] : [])))],
    [rows],
  );
  const toggle = useCallback(
    (uid: string) => {
      const next = new Set(selected);
      if (!next.delete(uid)) next.add(uid);
      select(next);
    },
    [selected, select],
  );

  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event) || isInDialog(event)) return;
      const step = { j: 1, ArrowDown: 1, k: -1, ArrowUp: -1 }[event.key];
      const at = systems.findIndex((one) => one.name === show);
      const here = systems[at];
      if (step) {
        const next = systems[Math.max(0, Math.min(systems.length - 1, at < 0 ? 0 : at + step))];
        if (event.shiftKey && here) select(new Set([...selected, here.uid, next!.uid]));
        open(next?.name);
        virtual.scrollToIndex(rows.findIndex((row) => "system" in row && row.system === next));
      } else if (event.key === " " && here && !(event.target as HTMLElement).closest("button, a")) toggle(here.uid);
      else if (event.key === "Enter" && here && !(event.target as HTMLElement).closest("button, a"))
        void navigate({ to: "/systems/$name", params: { name: here.name } });
      else if (event.key === "t" && here) void navigate({ to: "/systems/$name/console", params: { name: here.name } });
      else if (event.key === "Escape" && !show && selected.size) select(new Set());
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [systems, show, selected, rows, virtual, open, select, toggle, navigate]);

  const isAll = systems.length > 0 && systems.every((one) => selected.has(one.uid));
  const columns = COLUMNS.filter((title) => isFlat || title !== "Node");
  return (
    <div
      className={isFlat ? "systems flat" : "systems"}
      data-backups={backups.size > 0 || undefined}
      role="table"
      aria-label="Systems"
      aria-rowcount={systems.length}
      aria-busy={!isWhole}
      inert={!isWhole}
    >
      <div className="systems-row systems-head" role="row">
        <span role="columnheader">
          <Checkbox
            label="Select all"
            checked={isAll}
            partly={!isAll && selected.size > 0}
            change={() => select(new Set(isAll ? [] : systems.map((one) => one.uid)))}
          />
        </span>
        <span role="columnheader">
          <span className="hidden">Status</span>
        </span>
        {columns.map((title) => {
          const column = title.toLowerCase();
          const order = sort === column ? "ascending" : sort === `-${column}` ? "descending" : undefined;
          return (
            <span
              key={title}
              role="columnheader"
              aria-sort={order}
              className={ON_PHONES.includes(title) ? "" : "optional"}
            >
              <button type="button" className="sorts" onClick={() => sortBy(nextSort(sort, column))}>
                {title} <span aria-hidden>{order && (order === "ascending" ? "↑" : "↓")}</span>
              </button>
            </span>
          );
        })}
        <span role="columnheader" className="backed-up">
          Backup
        </span>
      </div>
      <div className="systems-rows" ref={box} role="rowgroup" {...pointer}>
        <div role="presentation" style={{ height: virtual.getTotalSize(), position: "relative" }}>
          {virtual.getVirtualItems().map(({ index, start, size: height }) => {
            const row = rows[index]!;
            const place = { transform: `translateY(${start}px)`, height };
            if ("group" in row) return <GroupRow key={rowKey(row)} row={row} place={place} isNode={!isFlat} />;
            if (row.isGone) return <GoneRow key={rowKey(row)} name={row.system.name} place={place} />;
            const { system } = row;
            return (
              <SystemRow
                key={rowKey(row)}
                system={system}
                look={systemStyle(system, silent)}
                place={place}
                words={words}
                backup={backups.get(system.name)}
                hasCurve={!isPhone}
                isFlat={isFlat}
                isShown={system.name === show}
                isSelected={selected.has(system.uid)}
                toggle={toggle}
                open={open}
              />
            );
          })}
        </div>
      </div>
    </div>
  );
}

function GroupRow({ row, place, isNode }: { row: Group; place: React.CSSProperties; isNode: boolean }) {
  const down = row.shown.filter((one) => systemStyle(one).glyph === "down").length;
  return (
    <div className="systems-group" style={place} role="row">
      <span role="rowheader">
        {isNode ? <NodeLink name={row.group} /> : <b>{row.group}</b>}
        <span className="s3 small">
          {row.shown.length === row.all ? some(row.all, "system") : `${row.shown.length} of ${row.all}`}
        </span>
        {down > 0 && (
          <Link to="/systems" search={{ where: "state=down" }} className="bad small">
            {down} down
          </Link>
        )}
      </span>
    </div>
  );
}

/** A system that was deleted, or that the filter does not match any more. */
function GoneRow({ name, place }: { name: string; place: React.CSSProperties }) {
  return (
    <div className="systems-row" style={place} role="row" aria-disabled data-gone>
      <span />
      <span />
      <span role="cell" className="ell s3">
        {name}
      </span>
      <span role="cell" className="s3">
        no longer in this list
      </span>
    </div>
  );
}

interface RowProps {
  system: Resource<"system">;
  look: StatusStyle;
  place: React.CSSProperties;
  /** The words of the filter, which are highlighted. */
  words: string[];
  /** The time of the newest backup. */
  backup?: number;
  hasCurve: boolean;
  isFlat: boolean;
  isShown: boolean;
  isSelected: boolean;
  toggle: (uid: string) => void;
  open: (name: string | undefined) => void;
}

function SystemRow({
  system,
  look,
  place,
  words,
  backup,
  hasCurve,
  isFlat,
  isShown,
  isSelected,
  toggle,
  open,
}: RowProps) {
  const { spec, stats } = system;
  const { description } = notesOf(system);
  const runs = look.word === "Running" || look.word === "Ready";
  return (
    <div
      className="systems-row"
      role="row"
      style={place}
      data-shown={isShown || undefined}
      data-selected={isSelected || undefined}
      onClick={() => open(isShown ? undefined : system.name)}
    >
      <span role="cell" onClick={(event) => event.stopPropagation()}>
        <Checkbox label={`Select ${system.name}`} checked={isSelected} change={() => toggle(system.uid)} />
      </span>
      <span role="cell">
        <Glyph shape={look.glyph} />
      </span>
      <span role="cell" className="ell">
        <Link to="/systems/$name" params={{ name: system.name }} onClick={(event) => event.stopPropagation()}>
          <b>
            <Marked text={system.name} words={words} />
          </b>
        </Link>
        {spec.type === "container" && (
          <IconCube size={14} stroke={1.75} className="icon s3 type-mark" role="img" aria-label="container" />
        )}
        {description && (
          <span className="s3 small optional described" title={description}>
            <Marked text={description} words={words} />
          </span>
        )}
      </span>
      <span role="cell" className="ell">
        <span
          className={
            look.glyph === "down"
              ? "bad"
              : ["paused", "warn"].includes(look.glyph)
                ? "warn"
                : look.glyph === "busy"
                  ? "busy"
                  : "s2"
          }
        >
          {look.word}
        </span>{" "}
        {!!statusOf(system).pending?.length && <span className="tag">Pending restart</span>}{" "}
        <span className="s3" title={system.reason}>
          {system.reason}
        </span>
      </span>
      <span role="cell" className="optional ell">
        <TagList resource={system} words={words} />
      </span>
      {isFlat && (
        <span role="cell" className="optional ell s2">
          {nodeOf(system)}
        </span>
      )}
      <span role="cell" className="optional row num s2 gauge" title={some(spec.cpus, "CPU")}>
        {runs && hasCurve && (
          <Spark kind="system" name={system.name} field="cpu_percent" width={52} least={25 * (spec.cpus || 1)} />
        )}
        <span className="end">
          {runs && stats.cpu_percent !== undefined ? `${Math.round(stats.cpu_percent / (spec.cpus || 1))}%` : ""}
        </span>
      </span>
      <span role="cell" className="optional row gauge">
        {runs && memoryShare(system) !== undefined && <Bar part={memoryShare(system)!} />}
        <span className={runs ? "num s2 end" : "num s3 end"}>{size(spec.memory_bytes)}</span>
      </span>
      <span role="cell" className="optional num s2 ell">
        <Marked text={addressOf(system) ?? ""} words={words} />
      </span>
      <span role="cell" className="backed-up s3">
        {backup ? <Time ms={backup} /> : "–"}
      </span>
    </div>
  );
}
