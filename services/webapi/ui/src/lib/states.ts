//! The glyph and the word for the state of an object.

import { named, nodeOf, type Resource, statusOf } from "../api/resource";
import type { Node, QuorumStatus } from "../api/schema";

export type Glyph = "runs" | "stopped" | "paused" | "parked" | "moving" | "busy" | "warn" | "down" | "unknown";
export interface StatusStyle {
  glyph: Glyph;
  word: string;
}

/** A system ought to run if somebody has started it and nobody has stopped it since. */
export const oughtToRun = (system: Resource<"system">): boolean => statusOf(system).intent === "on";

/** Neither runs nor is on its way. */
export const isOff = (system: Resource<"system">): boolean =>
  ["stopped", "failed"].includes(system.state) || isStuck(system);
/** Its disks cannot be made, for the reason that it gives. */
const isStuck = (system: Resource<"system">): boolean => system.state === "creating" && !!system.reason;

/** Whether a snapshot or a backup would contain anything. The image of a container is a disk without a volume. */
export const hasVolumes = ({ spec }: Resource<"system">): boolean =>
  named(spec.disks).some((disk) => spec.type !== "container" || disk.volume);

/** Whether a part of its data is still only in a backup. */
export const isRestoring = ({ spec }: Resource<"system">): boolean =>
  Object.values(spec.disks ?? {}).some((disk) => disk.restoring);

/** A container's phase says more than its power state. */
const PHASES = {
  preparing: { glyph: "busy", word: "Preparing" },
  ready: { glyph: "runs", word: "Ready" },
  unhealthy: { glyph: "warn", word: "Unhealthy" },
  restarting: { glyph: "warn", word: "Restarting" },
  completed: { glyph: "stopped", word: "Completed" },
  failed: { glyph: "down", word: "Failed" },
} satisfies Record<string, StatusStyle>;

/** A container that was restarted several times counts as working again when it has run for so long. */
const STABLE_MS = 20_000;
function keepsCrashing(system: Resource<"system">): boolean {
  const { restarts = 0, since_ms: since = 0, phase } = statusOf(system);
  return (
    !!phase &&
    restarts > 1 &&
    oughtToRun(system) &&
    (phase === "restarting" || (phase === "running" && Date.now() - since < STABLE_MS))
  );
}

export function systemStyle(system: Resource<"system">, silent: ReadonlySet<string> = new Set()): StatusStyle {
  if (silent.has(nodeOf(system))) return { glyph: "unknown", word: "Unknown" };
  if (isStuck(system)) return { glyph: "warn", word: "Not created" };
  const phase = statusOf(system).phase;
  if (keepsCrashing(system)) return { glyph: "down", word: "Keeps crashing" };
  if (phase && phase !== "running" && system.state !== "paused" && system.state !== "stopping")
    return phase === "ready" && system.reason ? { ...PHASES.ready, glyph: "warn" } : PHASES[phase];
  switch (system.state) {
    case "running":
      if (isRestoring(system) && !system.reason) return { glyph: "busy", word: "Restoring" };
      // It runs, and not as it was asked to.
      return { glyph: system.reason ? "warn" : "runs", word: "Running" };
    case "paused":
      return { glyph: "paused", word: "Paused" };
    case "creating":
    case "starting":
    case "stopping":
    case "deleting":
      return { glyph: "busy", word: system.state.charAt(0).toUpperCase() + system.state.slice(1) };
    case "failed":
      return { glyph: "down", word: "Down" };
    case "stopped":
      return oughtToRun(system) ? { glyph: "down", word: "Down" } : { glyph: "stopped", word: "Stopped" };
    default:
      return { glyph: "unknown", word: "Unknown" };
  }
}

export function memberStyle(member: Node): StatusStyle {
  if (member.parked || member.verdict === "parked") return { glyph: "parked", word: "Parked" };
  if (member.verdict === "offline") return { glyph: "down", word: "Offline" };
  if (member.online === false) return { glyph: "unknown", word: "Not responding" };
  // A node that is in no cluster is judged by nobody, and has answered this.
  if (member.verdict === "online" || member.online || !member.address) return { glyph: "runs", word: "Online" };
  return { glyph: "unknown", word: "Unknown" };
}

/** Nodes whose objects are only known as they last were. */
export const silentNodes = (members: Node[]): ReadonlySet<string> =>
  new Set(members.filter((one) => one.online === false || one.verdict === "offline").map((one) => one.name));

/** Networks, pools, images, units and jobs. */
export function partGlyph(state: string): Glyph {
  if (["up", "ready", "present", "running", "succeeded"].includes(state)) return "runs";
  if (["starting", "stopping", "waiting"].includes(state)) return "busy";
  if (["degraded", "backoff", "missing", "paused"].includes(state)) return "warn";
  if (state === "failed") return "down";
  return state === "stopped" || state === "cancelled" ? "stopped" : "unknown";
}

/** A voter that its leader has not heard for so long is shown as silent. */
const SILENT_MS = 5_000;

/** Whether each voter is heard, as far as the node that answered knows: only a leader measures it. */
export function heardVoters(quorum: QuorumStatus, members: Node[]): boolean[] {
  return quorum.voters.map((voter) => {
    if (voter.name === quorum.node) return true;
    if (voter.contact_age_ms != null) return voter.contact_age_ms < SILENT_MS;
    const online = members.find((one) => one.uid === voter.uid)?.online;
    return online ?? !quorum.degraded;
  });
}
