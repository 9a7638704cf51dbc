//! The last 24 hours of the log below every page, with the jobs beside it. Dragging the handle back shows any page with the configuration of that time.

import { useNavigate } from "@tanstack/react-router";
import { useEffect, useMemo, useRef, useState, useSyncExternalStore } from "react";
import { readOlder, useConnection, useLog, useQuorum } from "../../api/live";
import { isTenant } from "../../api/rights";
import type { Event } from "../../api/schema";
import { useAt } from "../../lib/at";
import { count, some, span } from "../../lib/format";
import { useClock } from "../../lib/hooks";
import { stepsNow, subscribeSteps } from "../../lib/script";
import { useScore } from "../alarms";
import { JobCounts } from "./Jobs";

const DAY_MS = 86_400_000;
const HOUR_MS = 3_600_000;
const BARS = 144;
/** Between two hours that are written beneath it. */
const STEPS = [0.25, 1, 2, 6].map((hours) => hours * HOUR_MS);
const TICKS_MAX = 5;
const clock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit" });

export function useTravel(): (at: number | undefined) => void {
  const navigate = useNavigate();
  // Only those who may read the cluster can see its past.
  return (at) =>
    void navigate({ to: ".", search: (now: object) => ({ ...now, at: isTenant() ? undefined : at }), replace: true });
}

/** The newest entry that is not after this time. */
const entryAt = (entries: Event[], time: number): Event | undefined =>
  entries.find((entry) => (entry.time_ms ?? 0) <= time);

function ScriptButton({ open }: { open: () => void }) {
  const steps = useSyncExternalStore(subscribeSteps, stepsNow).length;
  if (!steps) return null;
  return (
    <button
      type="button"
      className="jobs-link mono"
      aria-haspopup="dialog"
      title="Your changes as a script: Shift S"
      aria-label={`Your changes as a script, ${some(steps, "step")}`}
      onClick={open}
    >
      &gt;_ {steps}
    </button>
  );
}

/** `jobs`: shows and hides the drawer with the jobs. */
export function Timeline({ jobs, script }: { jobs?: { isOpen: boolean; toggle: () => void }; script?: () => void }) {
  const { entries, complete } = useLog();
  const now = Math.floor(useClock(10_000) / 10_000) * 10_000;
  const at = useAt();
  const travel = useTravel();
  const line = useRef<SVGSVGElement>(null);
  const [width, setWidth] = useState(800);
  const { state } = useConnection();
  const quorum = useQuorum();
  const problems = (useScore()?.groups ?? []).flatMap((line) =>
    line.problems.map((one) => ({ since: one.since_ms, isBad: line.severity === "error" })),
  );

  useEffect(() => {
    if (!line.current) return;
    const observer = new ResizeObserver(([one]) => setWidth(one!.contentRect.width));
    observer.observe(line.current);
    return () => observer.disconnect();
  }, []);
  const oldest = entries.at(-1);
  // Of a young cluster it shows the whole life.
  const whole =
    complete && oldest?.index === 1 ? Math.min(DAY_MS, Math.max(HOUR_MS, now - (oldest.time_ms ?? 0))) : DAY_MS;
  useEffect(() => {
    if (complete && oldest && oldest.index > 1 && entries.length < 5_000 && (oldest.time_ms ?? 0) > Date.now() - DAY_MS)
      void readOlder().catch(() => {});
  }, [complete, oldest, entries.length]);

  const bars = useMemo(() => {
    const counts = new Array<number>(BARS).fill(0);
    for (const entry of entries) {
      const place = Math.floor(((entry.time_ms! - now + whole) / whole) * BARS);
      if (place >= 0) counts[Math.min(place, BARS - 1)]! += 1;
    }
    return counts;
  }, [entries, now, whole]);
  const most = Math.max(8, ...bars);
  const step = STEPS.find((one) => whole / one <= TICKS_MAX)!;
  const midnight = new Date(now - whole).setHours(0, 0, 0, 0);
  const hours = Array.from(
    { length: TICKS_MAX + 1 },
    (_, at) => midnight + (Math.ceil((now - whole - midnight) / step) + at) * step,
  ).filter((time) => time < now - whole / 24);
  const place = (time: number) => Math.max(0, Math.min(1, (time - now + whole) / whole)) * width;
  const chosen = at === undefined ? undefined : (entries.find((entry) => entry.index <= at)?.time_ms ?? now - whole);

  const pick = (event: React.PointerEvent<SVGSVGElement>) => {
    const box = event.currentTarget.getBoundingClientRect();
    const share = (event.clientX - box.left) / box.width;
    const entry = share > 0.99 ? undefined : entryAt(entries, now - whole * (1 - share));
    travel(share > 0.99 ? undefined : (entry ?? oldest)?.index);
  };
  const newest = entries[0]?.index ?? 0;
  const key = (event: React.KeyboardEvent) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const next = (at ?? newest) + step;
    travel(next >= newest ? undefined : Math.max(1, next));
  };

  return (
    <footer className="foot">
      <span className="s3 optional">{span(whole)} ago</span>
      <svg
        ref={line}
        className="line"
        // biome-ignore lint/a11y/noNoninteractiveElementToInteractiveRole: the drawing is the slider, and handles its keys
        role="slider"
        tabIndex={0}
        aria-label="Time that is shown"
        aria-valuemin={oldest?.index ?? 0}
        aria-valuemax={newest}
        aria-valuenow={at ?? newest}
        aria-valuetext={at === undefined ? "now" : `entry ${at}`}
        onKeyDown={key}
        onPointerDown={(event) => {
          event.currentTarget.setPointerCapture(event.pointerId);
          pick(event);
        }}
        onPointerMove={(event) => event.buttons === 1 && pick(event)}
      >
        {bars.map((n, bar) => {
          const height = n ? 2 + (n / most) * 17 : 0;
          const isLater = chosen !== undefined && (bar / BARS) * width > place(chosen);
          return n ? (
            <rect
              key={bar}
              x={(bar * width) / BARS}
              y={25 - height}
              width={Math.max(1, width / BARS - 1.6)}
              height={height}
              rx="1"
              fill={isLater ? "var(--line2)" : "var(--ink3)"}
            />
          ) : null;
        })}
        <path d={`M0 26.5H${width}`} stroke="var(--line2)" />
        {problems
          .filter(({ since }) => since > now - whole)
          .map(({ since, isBad }, at) => (
            <path
              key={at}
              d={isBad ? "m-3 -3 6 6m0-6-6 6" : "M0-4 4 3H-4Z"}
              transform={`translate(${place(since)} 5)`}
              fill={isBad ? "none" : "var(--warn)"}
              stroke={isBad ? "var(--bad)" : "none"}
              strokeWidth="1.8"
            />
          ))}
        {hours.map((time) => (
          <g key={time}>
            <path d={`M${place(time)} 26v5`} stroke="var(--line2)" />
            <text x={place(time) + 4} y="40">
              {clock.format(time)}
            </text>
          </g>
        ))}
        <path d={`M${width} 3V31`} stroke={chosen === undefined ? "var(--ink)" : "var(--line2)"} strokeWidth="2" />
        {chosen === undefined ? (
          <>
            <rect x={width - 4} y="9" width="8" height="14" rx="2.5" fill="var(--ink)" />
            <path d={`M${width - 1.2} 13v6M${width + 1.2} 13v6`} stroke="var(--sheet)" />
          </>
        ) : (
          <>
            <path d={`M${place(chosen)} 0V31`} stroke="var(--past)" strokeWidth="2" />
            <circle cx={place(chosen)} cy="3" r="5" fill="var(--past)" />
          </>
        )}
      </svg>
      {jobs && (
        <button type="button" className="jobs-link" aria-expanded={jobs.isOpen} title="Shift J" onClick={jobs.toggle}>
          <JobCounts />
        </button>
      )}
      {script && <ScriptButton open={script} />}
      <span className="live">
        {at !== undefined ? (
          <b>Entry {count(at)}</b>
        ) : (
          <>
            <svg width="8" height="8" aria-hidden>
              <circle
                cx="4"
                cy="4"
                r={quorum?.degraded || state !== "open" ? 3 : 4}
                fill={state === "open" && !quorum?.degraded ? "var(--ok)" : "none"}
                stroke={state !== "open" ? "var(--off)" : quorum?.degraded ? "var(--warn)" : "none"}
                strokeWidth="1.6"
              />
            </svg>
            <b>{state !== "open" ? "Offline" : quorum?.degraded ? "No quorum" : "Live"}</b>
            <span className="s3 num">entry {count(newest)}</span>
          </>
        )}
      </span>
    </footer>
  );
}
