//! A map with a cell for each system: down first, then by load, stopped last. The order is fixed while the page is open.

import { useMantineColorScheme } from "@mantine/core";
import { useNavigate } from "@tanstack/react-router";
import { useEffect, useRef, useState } from "react";
import type { Resource } from "../../api/resource";
import { SystemLink } from "../../components/basics";
import { Glyph as Shape } from "../../components/Glyph";
import { type Glyph, systemStyle } from "../../lib/states";

/** Up to so many systems in the cluster, each has its name in its cell. */
export const NAMED_MAX = 48;
/** Beyond so many, cells get smaller. */
const SMALL_FROM = 2_500;

export interface Cell {
  system: Resource<"system">;
  glyph: Glyph;
}

const RANK: Glyph[] = ["down", "warn", "paused", "moving", "busy", "runs", "unknown", "stopped"];
const load = (system: Resource<"system">): number => (system.stats.cpu_percent ?? 0) / 100 / (system.spec.cpus || 1);
const step = (system: Resource<"system">): number => Math.min(4, Math.floor(Math.sqrt(load(system)) * 5));

/** Sorts once; what comes later is put at the end, so that nothing moves under the pointer. */
function useFixed(cells: Cell[]): Cell[] {
  const order = useRef(new Map<string, number>());
  const fresh = cells.filter(({ system }) => !order.current.has(system.uid));
  fresh.sort((a, b) => RANK.indexOf(a.glyph) - RANK.indexOf(b.glyph) || step(b.system) - step(a.system));
  for (const { system } of fresh) order.current.set(system.uid, order.current.size);
  return [...cells].sort((a, b) => order.current.get(a.system.uid)! - order.current.get(b.system.uid)!);
}

interface MapProps {
  systems: Resource<"system">[];
  silent: ReadonlySet<string>;
  total: number;
  /** What a system is shown as in a simulation, if that is another state than now. */
  glyphOf?: (system: Resource<"system">) => Glyph | undefined;
}

export function SystemMap({ systems, silent, total, glyphOf }: MapProps) {
  const cells = useFixed(
    systems.map((system) => ({ system, glyph: glyphOf?.(system) ?? systemStyle(system, silent).glyph })),
  );
  if (total <= NAMED_MAX) return <Named cells={cells} />;
  return (
    <>
      <Canvas cells={cells} pitch={total > SMALL_FROM ? 9 : 14.5} />
      <ul className="hidden">
        {cells.slice(0, 200).map(({ system, glyph }) => (
          <li key={system.uid}>
            {system.name}: {glyph}
          </li>
        ))}
      </ul>
    </>
  );
}

function Named({ cells }: { cells: Cell[] }) {
  return (
    <ul className="named">
      {cells.map(({ system, glyph }) => (
        <li key={system.uid} className={glyph === "runs" ? `load${step(system)}` : glyph}>
          {glyph !== "runs" && <Shape shape={glyph} />}
          <SystemLink name={system.name} />
        </li>
      ))}
    </ul>
  );
}

function Canvas({ cells, pitch }: { cells: Cell[]; pitch: number }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const [width, setWidth] = useState(0);
  const [over, setOver] = useState<{ cell: Cell; x: number; y: number }>();
  const { colorScheme } = useMantineColorScheme();
  const navigate = useNavigate();
  const columns = Math.max(1, Math.floor((width + 2) / pitch));
  const lines = Math.max(1, Math.ceil(cells.length / columns));

  useEffect(() => {
    const observer = new ResizeObserver(([one]) => setWidth(one!.contentRect.width));
    observer.observe(canvas.current!.parentElement!);
    return () => observer.disconnect();
  }, []);
  useEffect(() => {
    const element = canvas.current;
    if (element && width) draw(element, cells, columns, lines, pitch);
  });

  const cellAt = (event: React.MouseEvent) => {
    const box = event.currentTarget.getBoundingClientRect();
    const [x, y] = [Math.floor((event.clientX - box.left) / pitch), Math.floor((event.clientY - box.top) / pitch)];
    const cell = x < columns ? cells[y * columns + x] : undefined;
    return cell && { cell, x: x * pitch, y: y * pitch };
  };
  return (
    <div className="cells" key={colorScheme}>
      <canvas
        ref={canvas}
        aria-hidden
        onPointerMove={(event) => setOver(cellAt(event))}
        onPointerLeave={() => setOver(undefined)}
        onClick={(event) => {
          const name = cellAt(event)?.cell.system.name;
          if (name) void navigate({ to: "/systems/$name", params: { name } });
        }}
      />
      {over && (
        <div className="tip" style={{ left: Math.min(over.x, width - 120), top: over.y + pitch + 4 }}>
          <b>{over.cell.system.name}</b>{" "}
          {over.cell.glyph === "runs"
            ? `${Math.round(load(over.cell.system) * 100)}%`
            : systemStyle(over.cell.system).word.toLowerCase()}
        </div>
      )}
    </div>
  );
}

function draw(canvas: HTMLCanvasElement, cells: Cell[], columns: number, lines: number, pitch: number): void {
  const ratio = devicePixelRatio || 1;
  const side = pitch - (pitch > 10 ? 2.4 : 1.4);
  const [width, height] = [columns * pitch, lines * pitch];
  canvas.width = Math.ceil(width * ratio);
  canvas.height = Math.ceil(height * ratio);
  canvas.style.width = `${width}px`;
  canvas.style.height = `${height}px`;
  const look = getComputedStyle(canvas);
  const colour = (name: string) => look.getPropertyValue(name).trim();
  const [cell, sheet, line] = [colour("--cell"), colour("--sheet"), colour("--line2")];
  const filled: Partial<Record<Glyph, string>> = {
    down: colour("--bad"),
    warn: colour("--warn"),
    paused: colour("--warn"),
    busy: colour("--busy"),
    moving: colour("--busy"),
  };
  const pen = canvas.getContext("2d")!;
  pen.scale(ratio, ratio);
  pen.lineCap = "round";
  cells.forEach(({ system, glyph }, at) => {
    const [x, y] = [(at % columns) * pitch, Math.floor(at / columns) * pitch];
    pen.beginPath();
    const isEmpty = glyph === "stopped" || glyph === "unknown";
    pen.roundRect(
      isEmpty ? x + 0.5 : x,
      isEmpty ? y + 0.5 : y,
      isEmpty ? side - 1 : side,
      isEmpty ? side - 1 : side,
      2,
    );
    if (isEmpty) {
      pen.strokeStyle = line;
      pen.setLineDash(glyph === "unknown" ? [2, 2] : []);
      pen.lineWidth = 1;
      pen.stroke();
      return;
    }
    pen.fillStyle = filled[glyph] ?? `rgba(${cell}, ${0.2 + step(system) * 0.2})`;
    pen.fill();
    if (glyph === "runs" || pitch < 10) return;
    const edge = 3.2;
    pen.setLineDash([]);
    pen.strokeStyle = sheet;
    pen.lineWidth = 1.8;
    pen.beginPath();
    if (glyph === "down") {
      pen.moveTo(x + edge, y + edge);
      pen.lineTo(x + side - edge, y + side - edge);
      pen.moveTo(x + side - edge, y + edge);
      pen.lineTo(x + edge, y + side - edge);
    } else if (glyph === "warn") {
      pen.moveTo(x + side / 2, y + edge);
      pen.lineTo(x + side - edge, y + side - edge);
      pen.lineTo(x + edge, y + side - edge);
      pen.closePath();
    } else if (glyph === "paused") {
      for (const across of [x + 4, x + side - 4]) {
        pen.moveTo(across, y + edge);
        pen.lineTo(across, y + side - edge);
      }
    } else pen.arc(x + side / 2, y + side / 2, side / 4, 0, 4.4);
    pen.stroke();
  });
}

/** Cells have the shapes of state only where there is room for them. */
export function Legend({ isNamed }: { isNamed: boolean }) {
  return (
    <span className="row legend optional">
      <span className="row">
        <i className="scale" aria-hidden /> load
      </span>
      <span className="row">
        {isNamed ? <Shape shape="stopped" size={9} /> : <i className="cell" aria-hidden />} stopped
      </span>
      {!isNamed && (
        <span className="row">
          <i className="cell busy" aria-hidden /> in progress
        </span>
      )}
      <span className="row">
        <Shape shape="down" size={9} /> down
      </span>
    </span>
  );
}
