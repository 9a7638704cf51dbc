//! The snapshots, clones and backups of a system over time.

import { useElementSize } from "@mantine/hooks";
import { named, type Resource } from "../../api/resource";
import { listed, size, some, when } from "../../lib/format";
import type { Snapshot } from "./Snapshots";
import { axisOf } from "./timeAxis";

/** The systems that were cloned from a snapshot. */
export function clonesOf(system: Resource<"system">, snapshot: string, systems: Resource<"system">[]): string[] {
  const layers = named(system.spec.disks).map((disk) => `${disk.volume}@${snapshot}`);
  return systems
    .filter((one) => Object.values(one.spec.disks ?? {}).some((disk) => layers.includes(disk.snapshot ?? "")))
    .map((one) => one.name);
}

/** The distance between two points, so that their names can be read. */
const APART = 100;
const NAME_MAX = 14;
/** The heights of the lanes. */
const [DISKS, CLONES, REVERT] = [34, 74, 96];
/** Below this width, the lanes have no titles. */
const NARROW = 500;
const short = (name: string): string => (name.length > NAME_MAX ? `${name.slice(0, NAME_MAX - 1)}…` : name);

interface Props {
  /** The newest first. */
  snapshots: Snapshot[];
  /** The times of the backups. */
  backups: number[];
  clones: (snapshot: string) => string[];
  chosen?: Snapshot;
  choose: (name: string) => void;
}

export function SnapshotTimeline({ snapshots, backups, clones, chosen, choose }: Props) {
  const { ref, width } = useElementSize();
  const [left, right] = [width < NARROW ? 40 : 110, width - 24];
  const most = Math.max(1, Math.floor((right - left) / APART));
  const shown = snapshots.slice(0, most).reverse();
  const now = Math.max(Date.now(), (snapshots[0]?.taken ?? 0) + 1);
  const oldest = Math.min(...backups);
  const hasEarlier = shown.length < most && oldest < (shown[0]?.taken ?? now);
  const times = [...(hasEarlier ? [oldest] : []), ...shown.map((one) => one.taken), now];
  const x = axisOf(times, left, right, APART);
  const hasBranches = !!chosen || shown.some((one) => clones(one.name).length);
  const lane = (hasBranches ? REVERT : DISKS) + 44;
  const bottom = backups.length ? lane + 18 : lane - 18;
  const from = chosen && shown.includes(chosen) ? x(chosen.taken) : undefined;
  return (
    <div ref={ref} className="course" style={{ height: bottom + 22 }}>
      {width > 0 && (
        <svg
          width={width}
          height={bottom + 22}
          role="img"
          aria-label={`${some(snapshots.length, "snapshot")} and ${some(backups.length, "backup")} over time; the tables list them`}
        >
          {times.map((ms, at) => (
            <g key={at} className="course-time">
              <path d={`M${x(ms)} ${DISKS}V${bottom}`} stroke="var(--line)" />
              <text x={x(ms)} y={bottom + 16}>
                {when(ms)}
              </text>
            </g>
          ))}
          {width >= NARROW && (
            <text className="course-lane" y={DISKS + 4}>
              Disks
            </text>
          )}
          <path d={`M${left} ${DISKS}H${right}`} stroke="var(--ink2)" strokeWidth="2" />
          {from !== undefined && (
            <>
              <path
                d={`M${from} ${DISKS}C${from + 16} ${DISKS} ${from + 2} ${REVERT} ${from + 30} ${REVERT}H${right}`}
                fill="none"
                stroke="var(--ink)"
                strokeWidth="2"
                strokeDasharray="4 4"
              />
              <path d={`M${right - 5} ${REVERT - 5}l5 5-5 5`} fill="none" stroke="var(--ink)" strokeWidth="2" />
              <text x={right - 8} y={REVERT + 18} className="course-end">
                after the revert
              </text>
            </>
          )}
          {shown.map((one, at) => {
            const [here, names] = [x(one.taken), clones(one.name)];
            const room = x(shown[at + 1]?.taken ?? now) - here;
            return (
              // biome-ignore lint/a11y/noStaticElementInteractions: the table below offers the same choice to the keyboard
              <g
                key={one.uid}
                onClick={() => choose(one.name)}
                className="course-point"
                data-chosen={one === chosen || undefined}
              >
                <title>{`${one.name}, ${size(one.bytes)}`}</title>
                {names.length > 0 && (
                  <>
                    <path
                      d={`M${here} ${DISKS}C${here + 18} ${DISKS} ${here + 10} ${CLONES} ${here + 34} ${CLONES}`}
                      fill="none"
                      stroke="var(--ink2)"
                      strokeWidth="2"
                    />
                    <circle cx={here + 34} cy={CLONES} r="4" fill="var(--ink2)" />
                    <text x={here + 44} y={CLONES + 4} className="course-note">
                      {room > 1.6 * APART && names.length < 2
                        ? `${short(listed(names))}, a clone`
                        : some(names.length, "clone")}
                    </text>
                  </>
                )}
                <circle
                  cx={here}
                  cy={DISKS}
                  r={one === chosen ? 6 : 5}
                  fill="var(--sheet)"
                  stroke={one === chosen ? "var(--ink)" : "var(--ink2)"}
                  strokeWidth={one === chosen ? 3.5 : 2}
                />
                <text x={here} y={DISKS - 16}>
                  {short(one.name)}
                </text>
              </g>
            );
          })}
          <circle cx={right} cy={DISKS} r="5" fill="var(--ok)" />
          <text x={right} y={DISKS - 16}>
            now
          </text>
          {backups.length > 0 && (
            <>
              {width >= NARROW && (
                <text className="course-lane" y={lane + 4}>
                  Backups
                </text>
              )}
              <path d={`M${x(oldest)} ${lane}H${right}`} stroke="var(--line2)" strokeWidth="1.5" />
              {backups
                .filter((ms) => ms >= times[0]!)
                .map((ms, at) => (
                  <rect key={at} x={x(ms) - 4} y={lane - 4} width="8" height="8" rx="2" fill="var(--ink2)">
                    <title>{`Backup of ${when(ms)}`}</title>
                  </rect>
                ))}
            </>
          )}
        </svg>
      )}
    </div>
  );
}
