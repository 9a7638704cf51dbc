//! Descriptions of log entries, and the differences between two specs.

import { type Resource, splitVolume } from "../api/resource";
import type {
  AccountChange,
  AlarmSpec,
  DiskSpec,
  Event,
  FirewallSpec,
  Kind,
  MembershipCommand,
  NodeSpec,
  Notes,
  Patch,
  ProviderSpec,
  Runtime,
  SystemSpec,
  UpgradeSpec,
} from "../api/schema";
import { browserSince, size, some, span } from "./format";
import { fieldsIn, flattened, isParts, type JsonObject } from "./spec";

export interface Change {
  field: string;
  was: string;
  is: string;
}

/** Fields of specs that are not shown like the others. */
const FIELD = {
  cpus: "cpus",
  notes: "notes",
  tags: "tags",
  slot: "slot",
  secret: "client_secret",
} satisfies Record<string, keyof (SystemSpec & Notes & DiskSpec & ProviderSpec)>;

function said(field: string, value: unknown): string {
  if (value === undefined || value === null) return "none";
  if (typeof value === "number" && field.endsWith("_bytes")) return size(value);
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value !== "object") return String(value);
  if (Array.isArray(value)) return value.length ? value.map((one) => said(field, one)).join(", ") : "none";
  return Object.entries(value)
    .filter(([key]) => key !== FIELD.slot)
    .map(([key, one]) => `${label(key)} ${said(key, one)}`)
    .join(" ");
}

export const label = (field: string): string =>
  field === FIELD.cpus ? "CPUs" : field.replace(/_bytes$/, "").replaceAll("_", " ");

/** Field by field; of a part that both have, like a disk, what is different in it. */
export const differences = (was: unknown, is: unknown): Change[] => fieldChanges(flattened(was), flattened(is));

function fieldChanges(first: unknown, second: unknown): Change[] {
  const [was, is] = [fieldsIn(first), fieldsIn(second)];
  const fields = new Set([...Object.keys(was), ...Object.keys(is)]);
  return [...fields].sort().flatMap((field) => {
    const [before, after] = [was[field], is[field]];
    if (JSON.stringify(before) === JSON.stringify(after)) return [];
    // Admins are sent secrets, but a list of events must not put them on the screen.
    if (field === FIELD.secret) return [{ field: label(field), was: "none", is: after ? "changed" : "removed" }];
    if (field === FIELD.notes) return fieldChanges(before, after);
    if (field === FIELD.tags) return tagChanges(fieldsIn(before), fieldsIn(after));
    const named = PARTS[field];
    if (named || (isParts(before) && isParts(after)))
      return fieldChanges(before, after).map((change) => ({
        ...change,
        field: `${named ?? label(field)} ${change.field}`,
      }));
    return [{ field: label(field), was: said(field, before), is: said(field, after) }];
  });
}
/** Whether a disk was enlarged. */
export const isGrowth = ({ field, was }: Change): boolean => /^disk \S+ size$/.test(field) && was !== "none";
const tagChanges = (was: JsonObject, is: JsonObject): Change[] => {
  const value = (tags: JsonObject, name: string) =>
    tags[name] === undefined || tags[name] === null ? "none" : String(tags[name] || "yes");
  const changed = Object.keys({ ...was, ...is }).map((name) => ({
    field: `tag ${name}`,
    was: value(was, name),
    is: value(is, name),
  }));
  return changed.filter((one) => one.was !== one.is);
};
/** Fields that hold parts by name, and how one of them is called. */
const PARTS: Record<string, string> = {
  disks: "disk",
  nics: "nic",
  shares: "share",
  devices: "device",
  rules: "rule",
} satisfies Partial<Record<keyof (SystemSpec & FirewallSpec), string>>;

export interface Told {
  /** The object it is about, in bold, then what happened to it. */
  subject: string;
  what: string;
  kind: string;
  uid?: string;
  /** An entry of the cluster itself, not of a user. */
  internal: boolean;
}

/** The changes of each entry that altered a spec, as far as the entries before it tell what there was. */
export function specChanges(entries: Event[]): Map<number, Change[]> {
  const specs = new Map<string, unknown>();
  const found = new Map<number, Change[]>();
  for (const { index, action, refused } of [...entries].sort((a, b) => a.index - b.index)) {
    if (refused) continue;
    if (action?.type === "create") specs.set(action.uid, action.spec);
    if (action?.type !== "update") continue;
    const before = specs.get(action.uid);
    if (!before) continue;
    const after = merged(before, action.patch);
    specs.set(action.uid, after);
    found.set(index, differences(before, after));
  }
  return found;
}

function changeInWords({ field, was, is }: Change): string {
  if (field.startsWith("tag ") && is === "none") return `${field} removed`;
  if (field.startsWith("tag ") && was === "none") return `${field}${is === "yes" ? "" : `=${is}`} added`;
  return was === "none" ? `${field} ${is}` : `${field} ${was} → ${is}`;
}

/** A JSON merge patch (RFC 7396). */
export function merged(target: unknown, patch: unknown): unknown {
  if (!isParts(patch)) return patch;
  const result = { ...fieldsIn(target) };
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete result[key];
    else result[key] = merged(result[key], value);
  }
  return result;
}

/** Whether later patches, the newest first, have given one of the fields of a patch another value. */
function isOverwritten(patch: JsonObject, later: JsonObject[]): boolean {
  return Object.entries(patch).some(([field, value]) => {
    const values = later.filter((one) => field in one).map((one) => one[field]);
    if (!values.length) return false;
    return isParts(value) && values.every(isParts)
      ? isOverwritten(value, values)
      : JSON.stringify(values[0]) !== JSON.stringify(value);
  });
}

/** The uid of the object that an event has created, changed or deleted. */
export const objectUid = ({ action }: Event): string | undefined =>
  action && "uid" in action ? action.uid : undefined;

const isMaintenance = (patch: Patch<NodeSpec>): boolean => patch.maintenance !== undefined;

/** Whether the cluster would undo an entry. It undoes no deletions, steps of daemons or changes of the runtime state, and disks cannot shrink. Created objects are deleted on their own page, which tells what is lost. */
export function canUndo({ index, action, refused }: Event, changes: Change[] | undefined, entries: Event[]): boolean {
  if (
    refused ||
    action?.type !== "update" ||
    action.runtime ||
    ["alarm", "upgrade", "primary"].includes(action.kind) ||
    (action.kind === "node" && isMaintenance(action.patch))
  )
    return false;
  if (changes?.length === 0 || changes?.some(isGrowth)) return false;
  const later = entries
    .filter((one) => one.index > index && !one.refused && objectUid(one) === action.uid)
    .sort((a, b) => b.index - a.index)
    .flatMap((one) => one.action ?? []);
  return (
    !later.some((one) => one.type === "delete") &&
    !isOverwritten(
      fieldsIn(action.patch),
      later.flatMap((one) => (one.type === "update" ? [fieldsIn(one.patch)] : [])),
    )
  );
}

function alarmChange({ ended_ms: ended, acknowledged: seen, notified }: Patch<AlarmSpec>): string {
  if (ended) return "alarm resolved";
  return seen ? `alarm acknowledged: ${seen}` : notified ? `alarm sent to ${notified.join(", ")}` : "alarm changed";
}

const ACCOUNT_CHANGES: Record<string, string> = {
  signed_in: "signed in",
  refused: "failed to sign in",
  session_ended: "session ended",
  confirmed: "confirmed by the provider",
  closed: "account closed at the provider",
};
const MAINTENANCE_STEPS: Record<string, string> = {
  stop: "systems shut down",
  down: "host goes down",
  check: "host has booted",
  restore: "systems are brought back",
};
const maintenanceChange = ({ maintenance }: Patch<NodeSpec>): string =>
  !maintenance
    ? "maintenance ended"
    : maintenance.action
      ? `${maintenance.action} begins`
      : (MAINTENANCE_STEPS[maintenance.step ?? ""] ?? "maintenance continues");
/** Describes a patch of the runtime state; `undefined` if the patch of the spec in the same entry says more. */
function runtimeChange(runtime: Patch<Runtime>, patch: object): string | undefined {
  const { maintenance_failure: failure, created_volumes: volumes, stale_copies: copies, hold } = runtime;
  if (failure) return failure;
  const [first] = Object.entries(runtime);
  if (!first || Object.keys(patch).length) return undefined;
  if (volumes?.length) return `volumes created: ${volumes.map((name) => splitVolume(name).volume).join(", ")}`;
  if (copies) return `move of disk ${Object.keys(copies).join(", ")} ended`;
  if (hold !== undefined) return hold ? "put on hold" : "no longer on hold";
  const [field, value] = first;
  return `${label(field)} ${value === null ? "cleared" : "recorded"}`;
}
function upgradeChange({ started_ms, work, nodes, state, reason }: Patch<UpgradeSpec>): string {
  if (started_ms) return work?.rollback ? "rollback started" : "started";
  const turns = Object.entries(nodes ?? {})
    .filter(([, node]) => node?.state)
    .map(([name, node]) => `${name}: ${node?.state}`);
  return [...turns, state, reason].filter(Boolean).join("; ") || "continues";
}
const accountChange = ({ change, description, session }: AccountChange): string =>
  `${description ?? ACCOUNT_CHANGES[change] ?? "account changed"}${session?.method ? ` (${session.method})` : ""}`;

type Names = (uid: string) => string | undefined;
const id = (uid: string | undefined): string => (uid ? `…${uid.slice(-8)}` : "something");

/** A browser has a key that nobody knows by its name. */
export const reasonOf = (reason: string): string =>
  reason.replace(
    /^(?:requested by key web-\d{13}(?:@\S+)?|key web-\d{13}(?:@\S+)? asked for it)$/,
    "requested in a browser",
  );

export function tell(entry: Event, names: Names, changes?: Change[]): Told {
  const { action } = entry;
  const called = (uid: string | undefined) => (uid && names(uid)) || id(uid);
  const told = (subject: string, what: string, more: Partial<Told> = {}): Told => ({
    subject,
    what,
    kind: "cluster",
    internal: false,
    ...more,
  });
  switch (action?.type) {
    case "create":
      // Alarms have pages of their own, and names for machines.
      if (action.kind === "alarm")
        return told(action.spec.object, action.spec.text, { kind: "alarm", uid: action.uid, internal: true });
      if (action.kind === "upgrade") return told("Upgrade", upgradeChange(action.spec));
      return told(action.name, `${action.kind} created`, { kind: action.kind, uid: action.uid });
    case "rename":
      return told(action.name, `${action.kind} renamed`, { kind: action.kind, uid: action.uid });
    case "delete":
      return told(called(action.uid), `${action.kind} deleted`, { kind: action.kind, uid: action.uid });
    case "update": {
      const recorded = action.runtime && runtimeChange(action.runtime, action.patch);
      if (recorded) return told(called(action.uid), recorded, { kind: action.kind, uid: action.uid });
      const fields = changes
        ? changes.map(changeInWords)
        : differences({}, action.patch).map(({ field, is }) => `${field} ${is}`);
      if (action.kind === "alarm")
        return told(called(action.uid), alarmChange(action.patch), { kind: "alarm", uid: action.uid, internal: true });
      if (action.kind === "upgrade") return told("Upgrade", upgradeChange(action.patch));
      if (action.kind === "node" && isMaintenance(action.patch))
        return told(called(action.uid), maintenanceChange(action.patch), { kind: "node", uid: action.uid });
      return told(called(action.uid), fields.join(", ") || "not changed", { kind: action.kind, uid: action.uid });
    }
    case "note":
      return told(called(action.uid), action.text, { kind: action.kind, uid: action.uid });
    case "power": {
      const { system, intent, report } = action;
      const what = report
        ? `set to ${intent === "on" ? "run" : "stay off"}`
        : `${intent === "on" ? "start" : "stop"} requested`;
      return told(called(system), what, { kind: "system", uid: system });
    }
    case "verdict": {
      const omitted = action.omitted ? `, after ${some(action.omitted, "unreported change")}` : "";
      return told(called(action.node), `is ${action.state}${omitted}`, {
        kind: "node",
        uid: action.node,
        internal: true,
      });
    }
    case "lease": {
      const { act, node } = action.act;
      const verb =
        act === "grant" ? "has its lease on" : act === "release" ? "released its lease on" : "lost its lease on";
      return told(called(action.system), `${verb} ${called(node)}`, {
        kind: "system",
        uid: action.system,
        internal: true,
      });
    }
    case "move": {
      const isKept = action.from === action.to;
      return told(
        called(action.system),
        `${isKept ? "kept on" : "moved to"} ${called(action.to)}: ${reasonOf(action.reason)}`,
        { kind: "system", uid: action.system, internal: isKept },
      );
    }
    case "arming": {
      const { act } = action;
      if (act.act === "vouch")
        return told(called(act.node), "confirmed as switched off", { kind: "node", uid: act.node });
      return told("Failover", act.act === "disarm" ? `paused for ${span(act.for_ms)}` : "resumed");
    }
    case "genesis":
      return told(action.node_name, "created the log", { kind: "node", uid: action.node });
    case "end_epoch":
      return told(
        "The cluster",
        action.reason === "restore"
          ? `restored from a backup, epoch ${action.epoch.number}`
          : `started epoch ${action.epoch.number} (${action.reason})`,
      );
    case "feature_level":
      return told("The cluster", `has feature level ${action.level}`, { internal: true });
    case "account":
      return told(called(action.user), accountChange(action.change), {
        kind: "user",
        uid: action.user,
        internal: action.change.change === "confirmed",
      });
    case "membership":
      return membership(action.command, called, told);
    default:
      return told("Unknown entry", "from a newer version");
  }
}

function membership(
  c: MembershipCommand,
  called: (uid?: string) => string,
  told: (s: string, w: string, m?: Partial<Told>) => Told,
): Told {
  const member = "node" in c ? c.node : undefined;
  const node = { kind: "node", uid: typeof member === "object" ? member.uid : member };
  switch (c.type) {
    case "init":
      return told(c.name, `cluster created on ${c.node.name}`);
    case "join":
      return told(c.node.name, "joined with a token", node);
    case "ask":
      return told(c.node.name, "requested to join", node);
    case "approve":
    case "reject":
      return told("Join request", c.type === "approve" ? "approved" : "rejected");
    case "rejoin":
      return told(c.node.name, "rejoined", node);
    case "rename":
      return told("A node", `renamed to ${c.to}`, node);
    case "readdress":
      return told(called(c.node), `address changed to ${c.address}`, node);
    case "park":
    case "unpark":
      return told(called(c.node), c.type === "park" ? "parked" : "unparked", node);
    case "set_controller":
      return told(called(c.node), "can be a voter", { ...node, internal: true });
    case "set_learner":
      return told(called(c.node), c.is_learner ? "keeps the log without a vote" : "has a vote", {
        ...node,
        internal: true,
      });
    case "set_voters":
      return told("The cluster", `set to ${c.max_voters} voters`);
    case "set_role":
      return told(
        c.name,
        ["role", c.units && `runs ${c.units.join(", ")}`, c.nodes && `is on ${c.nodes.join(", ") || "no node"}`]
          .filter(Boolean)
          .join(" "),
      );
    case "leave":
      return told(called(c.node), "left the cluster", node);
    case "remove":
      return told(c.name, "node removed", { kind: "node" });
    case "create_token":
    case "revoke_token":
      return told("Join token", c.type === "create_token" ? "created" : "revoked");
    case "create_key":
      return browserSince(c.name)
        ? told("A browser", "signed in with a link", { internal: true })
        : told(c.name, `key created with scope ${c.scope}`);
    case "revoke_key":
      return told(c.name, "key revoked");
    default:
      return told("The cluster", String(c.type ?? "changed").replaceAll("_", " "), { internal: true });
  }
}

export interface Difference {
  kind: Kind;
  name: string;
  uid: string;
  how: "changed" | "new" | "gone";
  changes: Change[];
}

/** What is different between then and now, object by object. */
export function compare(then: Resource[], now: Resource[]): Difference[] {
  const present = new Map(now.map((resource) => [resource.uid, resource]));
  const found: Difference[] = [];
  for (const was of then) {
    const is = present.get(was.uid);
    present.delete(was.uid);
    const about = { kind: was.kind, name: is?.name ?? was.name, uid: was.uid };
    if (!is) found.push({ ...about, how: "gone", changes: [] });
    else {
      const changes = differences(was.spec, is.spec);
      if (was.name !== is.name) changes.unshift({ field: "name", was: was.name, is: is.name });
      if (changes.length) found.push({ ...about, how: "changed", changes });
    }
  }
  for (const is of present.values()) found.push({ kind: is.kind, name: is.name, uid: is.uid, how: "new", changes: [] });
  return found;
}
