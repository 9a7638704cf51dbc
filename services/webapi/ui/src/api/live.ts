//! Data for pages besides objects: the state of the connection, the event log, members and the quorum.

import { useQuery } from "@tanstack/react-query";
import { useMemo, useSyncExternalStore } from "react";
import { outdatedBy } from "../lib/events";
import { heardVoters } from "../lib/states";
import { may } from "./action";
import { get, queryClient, READ, useApi, WATCH } from "./client";
import { connection } from "./connection";
import { inWords, statusOf } from "./problem";
import { url } from "./request";
import { type Silence, sorted, useResources, useWatchFailure, watchResources } from "./resources";
import { isTenant } from "./rights";
import { type Event, type LogEvent, type Node, type QuorumStatus, toEvent } from "./schema";
import { Throttle } from "./watch";

/** Entries of the log that are kept for the timeline and the lists. */
const ENTRIES_MAX = 5_000;

type Log = { entries: Event[]; complete: boolean };
const LOG = [WATCH, "log"];
const NO_LOG: Log = { entries: [], complete: false };
const entries = new Map<number, Event>();
let isLogRead = false;

const publish = new Throttle(() => {
  const newestFirst = [...entries.values()].sort((a, b) => b.index - a.index);
  for (const old of newestFirst.splice(ENTRIES_MAX)) entries.delete(old.index);
  queryClient.setQueryData<Log>(LOG, { entries: newestFirst, complete: isLogRead });
});

function takeEntries(more: Event[]): void {
  for (const entry of more) entries.set(entry.index, entry);
  publish.later();
}

const outdated = new Set<number>();
let isRereading = false;

/** Takes a new event. `undo` is only true at the time of reading, so earlier events of its object are read again. */
export async function takeEvent(event: Event): Promise<void> {
  for (const index of outdatedBy(event, entries.values())) outdated.add(index);
  takeEntries([event]);
  if (isRereading) return;
  isRereading = true;
  // One request at a time: a late response must not replace a newer one, and a burst of events shares the next request.
  while (outdated.size) {
    const from = Math.min(...outdated);
    const batch = [...outdated].filter((index) => index < from + 1000);
    for (const index of batch) outdated.delete(index);
    // After a failure the button can be out of date. The server checks each undo again.
    const page = await get("/v1/events", { from, limit: Math.max(...batch) - from + 1 }).catch(() => undefined);
    takeEntries(page?.items.map(toEvent) ?? []);
  }
  isRereading = false;
}

/** Reads the newest thousand entries, then follows the log. */
async function followLog(): Promise<void> {
  const { items } = await get("/v1/events", { limit: 1000 });
  isLogRead = true;
  takeEntries(items.map(toEvent));
  const from = (items.at(-1)?.index ?? 0) + 1;
  connection.watch<LogEvent>(
    url("/v1/events/watch", { from }),
    (...[event, data]) => event === "event" && void takeEvent(data),
    () => {},
  );
}

/** Asks for a thousand entries before the oldest that is known. */
export async function readOlder(): Promise<void> {
  const oldest = queryClient.getQueryData<Log>(LOG)?.entries.at(-1)?.index ?? 1;
  if (oldest <= 1) return;
  const from = Math.max(1, oldest - 1000);
  const { items } = await get("/v1/events", { from, limit: oldest - from });
  takeEntries(items.map(toEvent));
}

let stop: (() => void) | undefined;
/** Starts the watches. */
export function follow(): void {
  const begin = () => {
    stop?.();
    stop = watchResources();
  };
  begin();
  document.addEventListener("visibilitychange", begin);
  document.addEventListener("visibilitychange", () => connection.hurry());
  addEventListener("online", () => connection.hurry());
  const retry = () => void followLog().catch(() => setTimeout(retry, 2_000));
  retry();
}

export function useConnection() {
  const state = useSyncExternalStore(connection.subscribe, () => connection.state);
  return { state, since: connection.since, identity: connection.identity };
}

/** Since when nothing new is heard, so that what is shown may be old. */
export function useSilence(): Silence | undefined {
  const { state, since } = useConnection();
  const told = useWatchFailure();
  if (state === "lost") return { since, why: connection.obstacle || undefined };
  return state === "open" ? told : undefined;
}

export const useLog = (): Log => useQuery<Log>({ queryKey: LOG }).data ?? NO_LOG;

/** Whether an admin has signed in with a key or a link, and there are no users yet. */
export function useLacksAccount(): boolean {
  const { identity } = useConnection();
  const mayLack = identity?.scope === "admin" && identity.kind !== "user";
  const { resources: users, ready } = useResources("user", { refetchInterval: 30_000, enabled: mayLack });
  return mayLack && ready && !users.length;
}
/** The volumes of a node, which only that node knows. */
export const useVolumes = (node: string) =>
  (useApi("/v1/nodes/{node}/volumes", { node, limit: 1000 }, { refetchInterval: 10_000 }).data?.items ?? []).flatMap(
    ({ status, ...volume }) => (status ? [{ ...volume, status }] : []),
  );

let lastQuorum: QuorumStatus | undefined;
/** Only controllers know the quorum. A node that reaches none of them is told so after 30 s, and cannot change the configuration either. */
async function readQuorum(): Promise<QuorumStatus> {
  try {
    const quorum = await get("/v1/quorum", {});
    lastQuorum = { ...quorum, voters: quorum.voters.filter((one) => one.role !== "learner") };
    return lastQuorum;
  } catch (error) {
    if (!lastQuorum || statusOf(error) !== 503) throw error;
    return { ...lastQuorum, node: "", leader: undefined, degraded: inWords(error) };
  }
}
const QUORUM = { queryKey: [READ, "quorum"], queryFn: readQuorum };
/** Whether the user may read more than projects. */
export const useReadsCluster = (): boolean => !isTenant(useConnection().identity);
export const useJoinRequests = () =>
  useApi("/v1/requests", {}, { enabled: may(useConnection().identity?.scope, "admin") });
export const useQuorum = () => useQuery({ ...QUORUM, refetchInterval: 2_000, enabled: useReadsCluster() }).data;
/** Whether the cluster has no quorum. It sends no requests: the frame of each page asks all the time. */
export const useNoQuorum = (): boolean =>
  !!useQuery({ ...QUORUM, staleTime: Infinity, enabled: useReadsCluster() }).data?.degraded;
export const useCluster = () => useApi("/v1/cluster", {}, { refetchInterval: 3_000, enabled: useReadsCluster() }).data;
export function useMembers(): Node[] {
  const { data } = useApi("/v1/nodes", { limit: 1000 }, { refetchInterval: 3_000 });
  return useMemo(() => sorted(data?.items ?? []), [data]);
}

/** Whether a member can have systems, pools and networks. A witness only votes. */
export const isServer = (member: Node): boolean => !member.roles?.includes("witness");

export function useServers(): Node[] {
  const members = useMembers();
  return useMemo(() => members.filter(isServer), [members]);
}

/** Whether each voter is heard, in the order of their names. */
export function useHeard(): boolean[] {
  const quorum = useQuorum();
  const members = useMembers();
  return quorum ? heardVoters(quorum, members) : [true];
}
