//! What the page knows of the cluster: objects by a watch, members and the quorum by asking, the log by both.

import { useQuery } from "@tanstack/react-query";
import { useMemo, useSyncExternalStore } from "react";
import { useAt } from "../lib/at";
import { heardVoters } from "../lib/states";
import { get, useApi } from "./client";
import { connection } from "./connection";
import { inWords, statusOf } from "./problem";
import { url } from "./request";
import { type Resource, toResource, withStatus } from "./resource";
import {
  type Event,
  type Kind,
  type LogEvent,
  type Node,
  type ObjectEvent,
  type Problem,
  type QuorumStatus,
  toEvent,
} from "./schema";
import { Replica } from "./watch";

/** Changes are drawn at most four times a second. */
const DRAW_MS = 250;
/** Entries of the log that are kept for the timeline and the lists. */
const ENTRIES_MAX = 5_000;

class Store<T> {
  #listeners = new Set<() => void>();
  #timer: number | undefined;
  constructor(public value: T) {}
  subscribe = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  };
  later(make: () => T): void {
    this.#timer ??= window.setTimeout(() => this.now(make), DRAW_MS);
  }
  now(make: () => T): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.value = make();
    for (const listener of this.#listeners) listener();
  }
}

type Objects = { complete: boolean; of: { [K in Kind]?: Resource<K>[] } };
const objects = new Store<Objects>({ complete: false, of: {} });
const replica = new Replica<Resource>();

/** Names in the order of their numbers: `web-2` before `web-10`. Comparing keys takes a tenth of what a collator does, of which 20,000 names are a second. */
const keyOf = ({ name }: { name: string }): string =>
  name.toLowerCase().replace(/\d+/g, (digits) => digits.padStart(DIGITS_MAX, "0"));
const DIGITS_MAX = 12;
export function sorted<One extends { name: string }>(all: One[]): One[] {
  const keyed = all.map((one): [string, One] => [keyOf(one), one]);
  return keyed.sort(([a], [b]) => (a < b ? -1 : Number(a > b))).map(([, one]) => one);
}

/** Kinds of which an object has changed since they were drawn; `true`: one came, went, or has another name. */
const changed = new Map<Kind, boolean>();

/** Lists of kinds without a change stay the same, and what only measures anew is not sorted anew. */
function drawn(): Objects {
  const of: Partial<Record<Kind, Resource[]>> = { ...objects.value.of };
  for (const [kind, isOther] of changed) {
    const before = of[kind];
    if (before && !isOther) of[kind] = before.map((resource) => replica.items.get(resource.uid) ?? resource);
    else of[kind] = sorted([...replica.items.values()].filter((resource) => resource.kind === kind));
  }
  changed.clear();
  return { complete: replica.complete, of } as Objects;
}

/** So many systems are shown as soon as they are there; the others are waited for, and drawn once. */
const FIRST_SYSTEMS = 100;
let firstSystems = 0;

interface Silence {
  since: number;
  /** Absent: the server is not heard at all. */
  why?: string;
}
/** That objects are not told although the server is there. The restart of a service is not worth a word. */
const untold = new Store<Silence | undefined>(undefined);
const RESTART_MS = 5_000;
let untoldSince: number | undefined;

function takeProblem({ detail, title }: Problem): void {
  untoldSince ??= Date.now();
  const since = untoldSince;
  if (Date.now() - since > RESTART_MS) untold.now(() => ({ since, why: detail || title }));
}

function takeObject(...[event, raw]: ObjectEvent | ["problem", Problem]): void {
  if (event === "problem") {
    takeProblem(raw);
    return;
  }
  untoldSince = undefined;
  if (untold.value) untold.now(() => undefined);
  if (event === "put") {
    const known = replica.items.get(raw.uid);
    const resource = toResource(raw);
    replica.put(raw.uid, resource);
    changed.set(resource.kind, changed.get(resource.kind) || known?.name !== resource.name);
    if (resource.kind === "system" && !replica.complete && ++firstSystems === FIRST_SYSTEMS) {
      objects.now(drawn);
      return;
    }
  } else if (event === "delete") {
    const known = replica.items.get(raw.uid);
    if (known) changed.set(known.kind, true);
    replica.remove(raw.uid);
  } else if (event === "synced") {
    for (const { kind } of replica.items.values()) changed.set(kind, true);
    for (const kind of Object.keys(objects.value.of)) changed.set(kind as Kind, true);
    replica.synced();
    objects.now(drawn);
    return;
  }
  if (!replica.isBeingTold) objects.later(drawn);
}

/** The name of what the log names by id. */
export const nameOf = (uid: string): string | undefined => replica.items.get(uid)?.name;

type Log = { entries: Event[]; complete: boolean };
const log = new Store<Log>({ entries: [], complete: false });
const entries = new Map<number, Event>();
let isLogRead = false;

function takeEntries(more: Event[]): void {
  for (const entry of more) entries.set(entry.index, entry);
  log.later(() => {
    const sorted = [...entries.values()].sort((a, b) => b.index - a.index);
    for (const old of sorted.splice(ENTRIES_MAX)) entries.delete(old.index);
    return { entries: sorted, complete: isLogRead };
  });
}

/** Reads the newest thousand entries, then follows the log. */
async function followLog(): Promise<void> {
  const { items } = await get("/v1/events", { limit: 1000 });
  isLogRead = true;
  takeEntries(items.map(toEvent));
  const from = (items.at(-1)?.index ?? 0) + 1;
  connection.watch<LogEvent>(
    url("/v1/events/watch", { from }),
    (...[event, data]) => event === "event" && takeEntries([data]),
    () => {},
  );
}

/** Asks for a thousand entries before the oldest that is known. */
export async function readOlder(): Promise<void> {
  const oldest = log.value.entries.at(-1)?.index ?? 1;
  if (oldest <= 1) return;
  const from = Math.max(1, oldest - 1000);
  const { items } = await get("/v1/events", { from, limit: oldest - from });
  takeEntries(items.map(toEvent));
}

const WATCHED: Kind[] = ["node", "firewall", "system", "network", "pool", "image", "job"];

let stop: (() => void) | undefined;
/** Begins to follow; a hidden page takes state, but no measurements. */
export function follow(): void {
  const begin = () => {
    stop?.();
    const path = url("/v1/watch", { kind: WATCHED.join(), here: false, stats: !document.hidden || undefined });
    stop = connection.watch<ObjectEvent>(path, takeObject, () => replica.begin());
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
  const told = useSyncExternalStore(untold.subscribe, () => untold.value);
  if (state === "lost") return { since, why: connection.obstacle || undefined };
  return state === "open" ? told : undefined;
}

const NONE: never[] = [];

/** All objects of a kind, by name: as they are, or as they were declared at the entry that the address names. */
export function useResources<K extends Kind>(kind: K): { resources: Resource<K>[]; ready: boolean } {
  const at = useAt();
  const now = useSyncExternalStore(objects.subscribe, () => objects.value);
  const isDeclared = kind !== "job" && kind !== "volume" && kind !== "service";
  const past = usePast(kind, at !== undefined && isDeclared ? at : undefined);
  return useMemo(() => {
    if (at !== undefined && isDeclared) return { resources: past.data ?? [], ready: past.data !== undefined };
    return { resources: now.of[kind] ?? NONE, ready: now.complete };
  }, [at, now, past.data, kind, isDeclared]);
}

export function usePast<K extends Kind>(kind: K, at: number | undefined) {
  return useQuery({
    queryKey: ["past", kind, at],
    queryFn: async () => {
      const resources: Resource<K>[] = [];
      let after: string | undefined;
      do {
        const page = await get("/v1/objects/{kind}/at/{index}", { kind, index: at!, limit: 1000, after });
        resources.push(...page.items.map((raw) => toResource<K>(raw)));
        after = page.next;
      } while (after);
      return sorted(resources);
    },
    enabled: at !== undefined,
    staleTime: Infinity,
  });
}

/** Objects as they are now, whatever the address says. */
export const useNow = (): Objects => useSyncExternalStore(objects.subscribe, () => objects.value);
export const useLog = (): Log => useSyncExternalStore(log.subscribe, () => log.value);

/** The objects of a kind, as all nodes report them. */
export const useObjects = (kind: Kind, refetchInterval = 5_000) =>
  useApi("/v1/objects/{kind}", { kind, limit: 1000, here: false }, { refetchInterval });
/** Objects of a kind that not every cluster has, by the word of all nodes; `undefined`: it has no such kind, or was not read yet. */
export function useOthers<K extends Kind>(kind: K): Resource<K>[] | undefined {
  const { data } = useObjects(kind);
  return useMemo(() => data && sorted(data.items.map((raw) => toResource<K>(raw))), [data]);
}
/** All users, grants or providers, by name. */
export function useDeclared<K extends "user" | "grant" | "provider">(kind: K, refetchInterval = 5_000, enabled = true) {
  const path: "/v1/users" | "/v1/grants" | "/v1/providers" = `/v1/${kind}s`;
  const { data, error, refetch } = useApi(path, { limit: 1000 }, { refetchInterval, enabled });
  return {
    items: useMemo(() => data && sorted(data.items.map((item) => withStatus<K>(item))), [data]),
    error,
    retry: () => void refetch(),
  };
}
/** Whether an admin has signed in with a key or a link, and there are no users yet. */
export function useLacksAccount(): boolean {
  const { identity } = useConnection();
  const mayLack = identity?.scope === "admin" && identity.kind !== "user";
  return useDeclared("user", 30_000, mayLack).items?.length === 0 && mayLack;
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
const QUORUM = { queryKey: ["/v1/quorum"], queryFn: readQuorum };
export const useQuorum = () => useQuery({ ...QUORUM, refetchInterval: 2_000 }).data;
/** Whether the cluster has no quorum. It sends no requests: the frame of each page asks all the time. */
export const useNoQuorum = (): boolean => !!useQuery({ ...QUORUM, staleTime: Infinity }).data?.degraded;
export const useCluster = () => useApi("/v1/cluster", {}, { refetchInterval: 3_000 }).data;
export function useMembers(): Node[] {
  const { data } = useApi("/v1/nodes", { limit: 1000 }, { refetchInterval: 3_000 });
  return useMemo(() => sorted(data?.items ?? []), [data]);
}

/** Whether each voter is heard, in the order of their names. */
export function useHeard(): boolean[] {
  const quorum = useQuorum();
  const members = useMembers();
  return quorum ? heardVoters(quorum, members) : [true];
}
