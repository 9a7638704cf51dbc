//! Data for the wall of screens: what a tile shows, the order of the tiles, and their pictures.

import { type ApiResponse, connection } from "../../api/connection";
import { url } from "../../api/request";
import type { Resource } from "../../api/resource";
import { type Glyph, isOff, oughtToRun, systemStyle } from "../../lib/states";

/** The screen of a virtual machine, or the end of a log: of a container, and of a guest that is down. */
export type Shown = "screen" | "log" | "nothing";
export function shownOf(system: Resource<"system">): Shown {
  if (system.spec.type !== "container" && ["running", "paused", "stopping"].includes(system.state)) return "screen";
  return isOff(system) && !oughtToRun(system) ? "nothing" : "log";
}

const RANK: Glyph[] = ["down", "warn", "paused", "busy", "moving", "unknown", "runs", "parked", "stopped"];
/** Keeps each system at the place that it had first, as uids in `known`. New ones follow, those with problems first. */
export function inPlace(
  known: Map<string, number>,
  systems: Resource<"system">[],
  troubled: ReadonlySet<string>,
  silent: ReadonlySet<string>,
): Resource<"system">[] {
  const rank = (system: Resource<"system">) =>
    troubled.has(system.uid) ? 0.5 : RANK.indexOf(systemStyle(system, silent).glyph);
  const fresh = systems
    .filter((one) => !known.has(one.uid))
    .map((one): [number, Resource<"system">] => [rank(one), one]);
  for (const [, { uid }] of fresh.sort(([a], [b]) => a - b)) known.set(uid, known.size);
  return systems.toSorted((a, b) => known.get(a.uid)! - known.get(b.uid)!);
}

/** Pictures that are fetched at the same time: each takes QEMU a moment. */
const AT_ONCE = 4;
let free = AT_ONCE;
const waiting: (() => void)[] = [];
/** Runs `fetch` as soon as fewer than four others run. */
export async function inTurn<T>(fetch: () => Promise<T>): Promise<T> {
  if (free > 0) free -= 1;
  else await new Promise<void>((next) => waiting.push(next));
  try {
    return await fetch();
  } finally {
    const next = waiting.shift();
    if (next) next();
    else free += 1;
  }
}

export interface Picture {
  /** A `data:` address: pages may show no others. */
  url: string;
  etag: string;
  /** When it was last the same as on the screen. */
  at: number;
}

/** Fetches the screen of a system, unless it still looks like `last`. */
export async function pictureOf(
  system: Resource<"system">,
  width: number,
  last: Picture | undefined,
): Promise<Picture> {
  const path = url("/v1/systems/{name}/screenshot", { name: system.name, width });
  const { status, headers, body }: ApiResponse<Blob> = await connection.call(
    "GET",
    path,
    undefined,
    last && { "If-None-Match": last.etag },
  );
  if (last && status === 304) return { ...last, at: Date.now() };
  return { url: await addressOf(body), etag: headers.etag ?? "", at: Date.now() };
}

const addressOf = (picture: Blob): Promise<string> =>
  new Promise((done, failed) => {
    const reader = new FileReader();
    reader.onload = () => done(String(reader.result));
    reader.onerror = () => failed(reader.error);
    reader.readAsDataURL(picture);
  });
