//! Objects for pages. One watch writes them into the query cache; kinds that it does not carry are read when needed.

import { notifyManager, queryOptions, useQuery } from "@tanstack/react-query";
import { useMemo } from "react";
import { useAt } from "../lib/at";
import { getAll, POLL_MS, type QueryOptions, queryClient, READ, WATCH } from "./client";
import { connection } from "./connection";
import { url } from "./request";
import { type Resource, toResource, withStatus } from "./resource";
import type { ErrorBody, Kind, ObjectEvent } from "./schema";
import { Replica, Throttle } from "./watch";

/**
 * The kinds of the watch. The others are read only while a page shows them: they have secrets or permissions of their
 * own, or nodes report so many of them that every page would wait for them.
 */
const WATCHED: Kind[] = [
  "node",
  "firewall",
  "system",
  "network",
  "pool",
  "image",
  "job",
  "share",
  "mapping",
  "zone",
  "ingress",
  "alarm",
  "mute",
  "rule",
  "element",
  "upgrade",
  "window",
  "schedule",
];
/** Kinds whose status only their own path has. */
const ACCOUNTS: Partial<Record<Kind, "/v1/users" | "/v1/grants" | "/v1/providers">> = {
  user: "/v1/users",
  grant: "/v1/grants",
  provider: "/v1/providers",
};

interface ResourceList<K extends Kind = Kind> {
  /** In the order of their names. */
  resources: Resource<K>[];
  /** Whether the list is complete. */
  ready: boolean;
}
const NOT_READ = { resources: [], ready: false };

const DIGITS_MAX = 12;
/** Sorts `web-2` before `web-10`. A collator takes ten times as long: a second for 20,000 names. */
export function sorted<One extends { name: string }>(all: One[]): One[] {
  const keyOf = (name: string) => name.toLowerCase().replace(/\d+/g, (digits) => digits.padStart(DIGITS_MAX, "0"));
  const keyed = all.map((one): [string, One] => [keyOf(one.name), one]);
  return keyed.sort(([a], [b]) => (a < b ? -1 : Number(a > b))).map(([, one]) => one);
}

const replica = new Replica<Resource>();
/** Kinds that have changed since the cache was written; `true`: an object was added, removed or renamed. */
const changed = new Map<Kind, boolean>();

/** Writes the lists that have changed. They are sorted again only if their names have changed. */
const publish = new Throttle(() =>
  notifyManager.batch(() => {
    for (const [kind, hasOtherNames] of changed)
      queryClient.setQueryData<ResourceList>([WATCH, kind], (before) => ({
        ready: replica.complete,
        resources:
          before && !hasOtherNames
            ? before.resources.map((resource) => replica.items.get(resource.uid) ?? resource)
            : sorted([...replica.items.values()].filter((resource) => resource.kind === kind)),
      }));
    changed.clear();
  }),
);

/** So many systems are shown as soon as they have arrived. The others are drawn once, when all are there. */
const FIRST_SYSTEMS = 100;
let firstSystems = 0;

export interface Silence {
  since: number;
  /** Absent: the server does not respond at all. */
  why?: string;
}
/** A watch that fails for less time, as in the restart of a service, is not reported. */
const RESTART_MS = 5_000;
const FAILURE = [WATCH, "failure"];
let failingSince: number | undefined;

function take(...[event, data]: ObjectEvent | ["problem", ErrorBody]): void {
  if (event === "problem") {
    failingSince ??= Date.now();
    if (Date.now() - failingSince > RESTART_MS)
      queryClient.setQueryData(FAILURE, { since: failingSince, why: data.detail || data.title });
    return;
  }
  if (failingSince) queryClient.setQueryData(FAILURE, null);
  failingSince = undefined;
  if (event === "synced") {
    for (const kind of WATCHED) changed.set(kind, true);
    replica.synced();
    publish.now();
    return;
  }
  const known = replica.items.get(data.uid);
  if (event === "put") {
    replica.put(data.uid, toResource(data));
    changed.set(data.kind, changed.get(data.kind) || known?.name !== data.name);
    if (data.kind === "system" && !replica.complete && ++firstSystems === FIRST_SYSTEMS) publish.now();
  } else {
    if (known) changed.set(known.kind, true);
    replica.remove(data.uid);
  }
  if (!replica.isBeingTold) publish.later();
}

/** Starts the watch, and returns the function that ends it. A hidden page gets no measurements. */
export function watchResources(): () => void {
  const path = url("/v1/watch", { kind: WATCHED.join(), local: false, stats: !document.hidden || undefined });
  return connection.watch<ObjectEvent>(path, take, () => replica.begin());
}

/** Why the watch fails although the server responds. */
export const useWatchFailure = (): Silence | undefined =>
  useQuery<Silence | null>({ queryKey: FAILURE }).data ?? undefined;

async function read<K extends Kind>(kind: K): Promise<ResourceList<K>> {
  const path = ACCOUNTS[kind as Kind];
  const resources = path
    ? (await getAll(path, { limit: 1000 })).items.map((item) => withStatus<K>(item))
    : (await getAll("/v1/objects/{kind}", { kind, limit: 1000, local: false })).items.map((raw) => toResource<K>(raw));
  return { resources: sorted(resources), ready: true };
}

export const resourceQuery = <K extends Kind>(kind: K) =>
  queryOptions<ResourceList<K>>(
    WATCHED.includes(kind)
      ? { queryKey: [WATCH, kind] }
      : { queryKey: [READ, kind], queryFn: () => read(kind), refetchInterval: POLL_MS },
  );

/** The objects of a kind as they were declared at an entry of the log. */
export const pastQuery = <K extends Kind>(kind: K, index: number) =>
  queryOptions({
    queryKey: ["past", kind, index],
    queryFn: async (): Promise<ResourceList<K>> => {
      const { items } = await getAll("/v1/objects/{kind}/at/{index}", { kind, index, limit: 1000 });
      return { resources: sorted(items.map((raw) => toResource<K>(raw))), ready: true };
    },
    staleTime: Infinity,
  });

/** All objects of a kind. `options` apply only to kinds that are not watched. */
export function useResources<K extends Kind>(kind: K, options?: QueryOptions) {
  const { data, error, refetch, dataUpdatedAt } = useQuery({ ...resourceQuery(kind), ...options });
  const list: ResourceList<K> = data ?? NOT_READ;
  return { ...list, error, retry: () => void refetch(), readAt: dataUpdatedAt };
}

export function useResource<K extends Kind>(kind: K, name: string): Resource<K> | undefined {
  const { resources } = useResources(kind);
  return useMemo(() => resources.find((one) => one.name === name), [resources, name]);
}

/** Like `useResources`, but shows the past if the URL has `?at=`. */
export function useResourcesAt<K extends Kind>(kind: K): ResourceList<K> {
  const at = useAt();
  const now = useResources(kind);
  const past = useQuery({ ...pastQuery(kind, at ?? 0), enabled: at !== undefined }).data;
  return at === undefined ? now : (past ?? NOT_READ);
}
