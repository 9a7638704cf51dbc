//! Shapes of state, which stay apart without colour, and the ring that is the quorum.

import type { Glyph as Shape } from "../lib/states";

const SHAPES: Record<Shape, React.ReactNode> = {
  runs: <circle cx="6" cy="6" r="4" fill="var(--ok)" />,
  stopped: <circle cx="6" cy="6" r="3.4" fill="none" stroke="var(--off)" strokeWidth="1.4" />,
  paused: <path d="M3.8 2.6v6.8M8.2 2.6v6.8" stroke="var(--warn)" strokeWidth="2.4" strokeLinecap="round" />,
  parked: <path d="M3.8 2.6v6.8M8.2 2.6v6.8" stroke="var(--off)" strokeWidth="2.4" strokeLinecap="round" />,
  moving: (
    <path
      d="M1.5 6h8M6 2.7 9.5 6 6 9.3"
      fill="none"
      stroke="var(--busy)"
      strokeWidth="1.9"
      strokeLinecap="round"
      strokeLinejoin="round"
    />
  ),
  busy: (
    <circle
      cx="6"
      cy="6"
      r="3.8"
      fill="none"
      stroke="var(--busy)"
      strokeWidth="1.9"
      strokeDasharray="14 20"
      strokeLinecap="round"
    />
  ),
  warn: <path d="M6 1.7 10.8 10.3H1.2Z" fill="var(--warn)" stroke="var(--warn)" strokeLinejoin="round" />,
  down: <path d="m2.6 2.6 6.8 6.8m0-6.8-6.8 6.8" stroke="var(--bad)" strokeWidth="2.2" strokeLinecap="round" />,
  unknown: <circle cx="6" cy="6" r="4" fill="none" stroke="var(--off)" strokeWidth="1.4" strokeDasharray="2 2" />,
};

export function Glyph({ shape, size = 12, title }: { shape: Shape; size?: number; title?: string }) {
  return (
    <svg
      className="glyph"
      width={size}
      height={size}
      viewBox="0 0 12 12"
      role={title ? "img" : undefined}
      aria-label={title}
      aria-hidden={!title}
    >
      {SHAPES[shape]}
    </svg>
  );
}

const MIDDLE = 13;
const RADIUS = 9.5;
/** Between two arcs, in radians. */
const GAP = 0.26;

function arc(from: number, to: number): string {
  const point = (angle: number) =>
    `${(MIDDLE + RADIUS * Math.cos(angle)).toFixed(2)} ${(MIDDLE + RADIUS * Math.sin(angle)).toFixed(2)}`;
  return `M${point(from)}A${RADIUS} ${RADIUS} 0 0 1 ${point(to)}`;
}

/** An arc for each voter: whole if it is heard, dotted if not. The dot says whether the cluster can be changed. */
export function Ring({ heard, size = 30, grey = false }: { heard: boolean[]; size?: number; grey?: boolean }) {
  const quorum = heard.filter(Boolean).length * 2 > heard.length;
  const step = (2 * Math.PI) / Math.max(1, heard.length);
  const whole = grey ? "var(--off)" : "var(--ok)";
  return (
    <svg width={size} height={size} viewBox="0 0 26 26" className="glyph" aria-hidden>
      {heard.length < 2 && <circle cx={MIDDLE} cy={MIDDLE} r={RADIUS} fill="none" stroke={whole} strokeWidth="4" />}
      {heard.length > 1 &&
        heard.map((isHeard, at) => {
          const from = -Math.PI / 2 - step / 2 + at * step + GAP / 2;
          const look = isHeard
            ? { stroke: whole, strokeWidth: 4 }
            : { stroke: "var(--warn)", strokeWidth: 1.8, strokeDasharray: "2 2" };
          return <path key={at} d={arc(from, from + step - GAP)} fill="none" {...look} />;
        })}
      <circle
        cx={MIDDLE}
        cy={MIDDLE}
        r="2.6"
        fill={grey ? "var(--off)" : quorum || heard.length < 2 ? "var(--ink)" : "var(--warn)"}
      />
    </svg>
  );
}

/** The same ring as the page's icon. It has its own colours: a tab is light or dark whatever the page is. */
export function showIcon(heard: boolean[], quorum: boolean): void {
  const step = (2 * Math.PI) / Math.max(1, heard.length);
  const arcs = heard.map((isHeard, at) => {
    const from = -Math.PI / 2 - step / 2 + at * step + (heard.length > 1 ? GAP / 2 : 0);
    const d = arc(from, from + step - (heard.length > 1 ? GAP : 0.001));
    return `<path d="${d}" fill="none" stroke="${isHeard ? "#2fa58a" : "#d08c1d"}" stroke-width="${isHeard ? 5 : 2}"${isHeard ? "" : ' stroke-dasharray="2 2"'}/>`;
  });
  const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 26 26">${arcs.join("")}<circle cx="13" cy="13" r="3" fill="${quorum ? "#7d8a90" : "#d08c1d"}"/></svg>`;
  let icon = document.querySelector<HTMLLinkElement>("link[rel=icon]");
  if (!icon) icon = document.head.appendChild(Object.assign(document.createElement("link"), { rel: "icon" }));
  const address = `data:image/svg+xml,${encodeURIComponent(svg)}`;
  if (icon.href !== address) icon.href = address;
}
