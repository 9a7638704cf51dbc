//! Objects of all kinds, each with its spec and what its nodes report.

import type {
  Object as ApiObject,
  DiskSpec,
  Grant,
  ImageStatus,
  Kind,
  Kinds,
  Provider,
  Runtime,
  Slot,
  Spec,
  SystemStatus,
  User,
} from "./schema";

/** An object on one of its nodes. */
export interface NodeStatus<K extends Kind = Kind> {
  node: string;
  state: Kinds[K]["state"];
  /** Why it differs from its spec. */
  reason: string;
  status: Kinds[K]["status"];
  stats: Kinds[K]["stats"];
  /** The time of the status, as `Date.now()` counts. */
  heard: number;
}

export interface Resource<K extends Kind = Kind> {
  kind: K;
  name: string;
  uid: string;
  version: number;
  spec: Spec<K>;
  /** What ACP has recorded about a system or a node. It changes without a new `version`. */
  runtime: Runtime;
  state: Kinds[K]["state"];
  reason: string;
  /** The node that its spec names, or the first that reports it. */
  node: string;
  /** A network has a status on each of its nodes. A system has that of its node first, then those of earlier nodes. */
  places: NodeStatus<K>[];
  /** The measurements on its first node. Those of a replica come from the node of its system, those of a project from the cluster. */
  stats: Kinds[K]["stats"];
}

export type RawObject = Omit<ApiObject, "slots"> & { slots?: RawSlot[] };
type RawSlot = Pick<Slot, "reporter" | "facet" | "data" | "age_ms">;

/** The fields that are read from every kind that has them. */
type CommonStatus = Partial<Pick<SystemStatus, "state" | "reason" | "problem"> & Pick<ImageStatus, "present">>;
type CommonSpec = Pick<Spec<"system">, "node">;

/** Converts an object of `/v1/objects` or of a watch, which have no types for the data of a kind. */
export function toResource<K extends Kind = Kind>(raw: RawObject, now = Date.now()): Resource<K> {
  const { kind, name, uid, version = 0, runtime = {}, slots = [] } = raw;
  const spec: CommonSpec = raw.spec ?? {};
  const places: NodeStatus[] = [];
  const stats: Record<string, object> = {};
  for (const { reporter, facet, data, age_ms: age } of slots) {
    const node = reporter.split("@")[1] ?? "";
    const status: CommonStatus = data ?? {};
    // Several services may measure an object, like a system's processors and its links.
    if (facet === "stats") stats[node] = { ...stats[node], ...status };
    else {
      const state = status.state ?? (status.present === false ? "missing" : "present");
      places.push({ node, state, reason: status.reason || status.problem || "", status, stats: {}, heard: now - age });
    }
  }
  for (const place of places) place.stats = stats[place.node] ?? {};
  // The status of a system on another node is from before its migration.
  const home = spec.node;
  if (home) places.sort((a, b) => Number(b.node === home) - Number(a.node === home));
  const worst = places.find((one) => one.reason && (!home || one.node === home)) ?? places[0];
  const resource: Resource = {
    kind,
    name,
    uid,
    version,
    spec,
    runtime,
    state: worst?.state ?? "unknown",
    reason: worst?.reason ?? "",
    node: home ?? places[0]?.node ?? "",
    places,
    stats: (kind === "replica" ? newestStats(slots) : places[0]?.stats) ?? stats[""] ?? {},
  };
  return resource as Resource<K>;
}

/** Converts an object from the path of its kind, which has one status for the whole cluster. */
export const withStatus = <K extends Kind>({ status, ...raw }: User | Grant | Provider): Resource<K> =>
  toResource({ ...raw, slots: status ? [{ reporter: "", facet: "status", data: status, age_ms: 0 }] : [] });

const newestStats = (slots: RawSlot[]) =>
  slots.filter(({ facet }) => facet === "stats").sort((a, b) => a.age_ms - b.age_ms)[0]?.data;

export const nodeOf = (resource: Resource): string => resource.node;
export const statusOf = <K extends Kind>(resource: Resource<K>): Partial<Kinds[K]["status"]> =>
  resource.places[0]?.status ?? {};
export const placeOn = <K extends Kind>(resource: Resource<K>, node: string): NodeStatus<K> | undefined =>
  resource.places.find((place) => place.node === node);

const slotOf = ({ slot }: Pick<DiskSpec, "slot"> & { name: string }): number => slot ?? 0;

/** The named parts of a spec, like a system's disks, in the order of their slots. */
export const named = <Part extends object>(parts: Record<string, Part> | undefined): (Part & { name: string })[] =>
  Object.entries(parts ?? {})
    .map(([name, part]) => ({ ...part, name }))
    .sort((a, b) => slotOf(a) - slotOf(b));

/** Splits the name of a volume, like `default/web-root`. */
export function splitVolume(name: string): { pool: string; volume: string } {
  const [pool = "", volume = ""] = name.split("/");
  return { pool, volume };
}
