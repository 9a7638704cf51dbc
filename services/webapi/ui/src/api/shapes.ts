//! How REST shapes what it answers; nothing else knows. Pages know `Thing` alone.

// biome-ignore lint/suspicious/noExplicitAny: the API has no generated types yet
export type Json = any;
export type Kind =
  | "node"
  | "firewall"
  | "network"
  | "pool"
  | "image"
  | "system"
  | "volume"
  | "service"
  | "job"
  | "pipeline"
  | "source"
  | "device"
  | "zone"
  | "ingress"
  | "snapshot"
  | "alarm"
  | "mute"
  | "rule"
  | "element"
  | "upgrade"
  | "window"
  | "schedule"
  | "share"
  | "mapping"
  | "repository"
  | "backup"
  | "replica"
  | "user"
  | "grant"
  | "provider";

/** An object on one of its nodes. */
export interface NodeStatus {
  node: string;
  state: string;
  /** Why it is not as it was asked for. */
  reason: string;
  /** All that the node says about it. */
  status: Json;
  stats: Json;
  /** The time (`Date.now()`) of which the status is. */
  heard: number;
}

export interface Resource {
  kind: Kind;
  name: string;
  uid: string;
  version: number;
  spec: Json;
  state: string;
  reason: string;
  /** The node it is asked to be on, or the first that reports it. */
  node: string;
  /** Where it is: a network has a place on each of its nodes, a system one, before those that it had on other nodes. */
  places: NodeStatus[];
  /** The measurements of its first place. Those of a replica come from the node of its system. */
  stats: Json;
}

export function toResource(raw: Json, now = Date.now()): Resource {
  const places: NodeStatus[] = [];
  const stats: Record<string, Json> = {};
  for (const { reporter, facet, data, age_ms: age } of raw.slots ?? []) {
    const node = String(reporter).split("@")[1] ?? "";
    // Several services may measure an object, like a system's processors and its links.
    if (facet === "stats") stats[node] = { ...stats[node], ...data };
    else
      places.push({
        node,
        state: data.state ?? (data.present === false ? "missing" : "present"),
        reason: data.reason || data.trouble || "",
        status: data,
        stats: {},
        heard: now - age,
      });
  }
  for (const place of places) place.stats = stats[place.node] ?? {};
  // What another node says of a system is of the time before it came to its own.
  const home: string | undefined = raw.spec?.node;
  if (home) places.sort((a, b) => Number(b.node === home) - Number(a.node === home));
  const worst = places.find((one) => one.reason && (!home || one.node === home)) ?? places[0];
  return {
    kind: raw.kind,
    name: raw.name,
    uid: raw.uid,
    version: raw.version ?? 0,
    spec: raw.spec ?? {},
    state: worst?.state ?? "unknown",
    reason: worst?.reason ?? "",
    node: raw.spec?.node ?? places[0]?.node ?? "",
    places,
    stats: (raw.kind === "replica" ? newestStats(raw.slots ?? []) : places[0]?.stats) ?? {},
  };
}

const newestStats = (slots: Json[]): Json =>
  slots.filter(({ facet }) => facet === "stats").sort((a, b) => a.age_ms - b.age_ms)[0]?.data;

export const nodeOf = (resource: Resource): string => resource.node;
export const statusOf = (resource: Resource): Json => resource.places[0]?.status ?? {};
export const placeOn = (resource: Resource, node: string): NodeStatus | undefined =>
  resource.places.find((place) => place.node === node);

/** The named parts of a spec, like a system's disks, in the order of their places in the machine. */
export const named = (parts: Json): Json[] =>
  Object.entries<Json>(parts ?? {})
    .map(([name, part]) => ({ ...part, name }))
    .sort((a, b) => (a.slot ?? 0) - (b.slot ?? 0));

export const paths = {
  watch: (stats: boolean) =>
    `/v1/watch?kind=node,firewall,system,network,pool,image,job&here=false${stats ? "&stats=true" : ""}`,
  /** By the word of all nodes. */
  all: (kind: Kind) => `/v1/objects/${kind}?limit=1000&here=false`,
  keys: "/v1/keys?limit=1000",
  past: (kind: Kind, index: number) => `/v1/objects/${kind}/at/${index}?limit=1000`,
};

/** A member as `/v1/nodes` has it. */
export interface Member {
  uid: string;
  name: string;
  address: string;
  fingerprint: string;
  controller: boolean;
  parked?: boolean;
  domain?: string;
  roles?: string[];
  joined_ms: number;
  online?: boolean | null;
  verdict?: "online" | "offline" | "parked" | null;
  for_ms?: number | null;
  judged?: { standing: string; for_ms: number; evidence: string } | null;
}
export interface Quorum {
  node: string;
  leader?: string | null;
  degraded: string;
  applied: number;
  wanted: number;
  voters: { uid: string; name: string; role: string; heard_ms?: number | null; behind?: number | null }[];
}
export interface Cluster {
  cluster?: { uid: string; name: string } | null;
  nodes: number;
  online: number;
  degraded?: string;
  leader?: string | null;
  voters?: number;
}
export interface Entry {
  index: number;
  time_ms?: number | null;
  actor?: string | null;
  refused?: string | null;
  action?: Json;
  cursor: string;
}
export interface Unit {
  name: string;
  uid: string;
  status: { state: string; reason?: string; pid?: number | null; restarts: number; since_ms: number; template: string };
  stats: { cpu_ms: number; memory_bytes: number; log_bytes: number };
}
export interface Volume {
  /** With its pool: `default/web-root`. */
  name: string;
  uid: string;
  status: { pool: string; volume: string; size_bytes: number; allocated_bytes: number };
}
export interface Key {
  uid: string;
  name: string;
  scope: string;
  created_ms: number;
  expires_ms?: number | null;
  /** The uid of the user to whom it belongs. */
  owner?: string | null;
}
/** A user, grant or provider, as the path of its kind returns it. */
export interface Declared {
  uid: string;
  name: string;
  version: number;
  spec: Json;
  status?: Json;
}
export interface Session {
  uid: string;
  user: string;
  method: string;
  from: string;
  started_ms: number;
  ends_ms: number;
}
export interface Asked {
  request: string;
  node: string;
  name: string;
  address: string;
  fingerprint: string;
  asked_ms: number;
  until_ms: number;
}
export interface Token {
  uid: string;
  expires_ms: number;
  uses_left: number;
  no_root_key: boolean;
}
export interface Role {
  name: string;
  units: string[];
  nodes: string[];
}
/** What was measured, in points with the same time between two of them. */
export interface Series {
  from_ms: number;
  step_s: number;
  full_in_days?: number;
  fields: { name: string; average: (number | null)[]; largest: (number | null)[] }[];
}
/** How the cluster is, as its monitor judges. */
export interface Score {
  score: number;
  state: "healthy" | "warning" | "error";
  summary: string;
  lines: {
    rule: string;
    kind: string;
    severity: "warning" | "error";
    points: number;
    count: number;
    troubles: Trouble[];
  }[];
}
export interface Trouble {
  name: string;
  uid: string;
  node?: string | null;
  text: string;
  since_ms: number;
  /** When it was so first, if it has come and gone since then. */
  first_ms?: number;
  cause?: { index: number; time_ms: number; text: string } | null;
  with?: { kind: string; count: number }[];
  remedy?: Step[];
}
export interface Step {
  command: string;
  /** The node on whose host it has to be typed. */
  host?: string | null;
  /** The same as a path to send a POST to. */
  post?: string | null;
}
export interface List<T> {
  items: T[];
  next?: string | null;
}
