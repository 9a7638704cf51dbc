//! All actions that the pages offer.

import { upper } from "../lib/format";
import { flagsOf, patchBack, switchesOf, withFields, word } from "../lib/spec";
import { type Action, act } from "./action";
import { type Exact, type PathWith, post, request } from "./request";
import { type Resource, splitVolume } from "./resource";
import { fullName } from "./rights";
import type {
  CreateKeyRequest,
  ImportMachineRequest,
  Kind,
  Kinds,
  NewSystem,
  Patch,
  RebootNodeRequest,
  Scope,
  Spec,
  UpgradeRequest,
} from "./schema";

/** An action that interrupts what the guest does. */
const interrupting = (action: Action, name: string, about: string): Action => ({
  ...action,
  ask: { title: `${action.label} ${name}?`, about },
});
export const start = (name: string): Action => act("startSystem", "Start", { name });
export const resume = (name: string): Action => act("resumeSystem", "Resume", { name });
export const stop = (name: string): Action =>
  interrupting(
    act("stopSystem", "Power off", { name }),
    name,
    "The guest is not asked to shut down. Data that it has not written to disk is lost.",
  );
export const reset = (name: string): Action =>
  interrupting(
    act("resetSystem", "Reset", { name }),
    name,
    "The guest restarts at once, without shutting down. Data that it has not written to disk is lost.",
  );
export const pause = (name: string): Action =>
  interrupting(
    act("pauseSystem", "Pause", { name }),
    name,
    "The guest does not respond until it is resumed. Its memory is kept.",
  );
export const shutdown = (name: string): Action =>
  interrupting(
    act("shutdownSystem", "Shut down", { name }),
    name,
    "The guest shuts down. Its services are unavailable until it is started again.",
  );
export const restart = (name: string): Action =>
  interrupting(
    act("restartSystem", "Restart", { name }),
    name,
    "The guest shuts down and starts again. Its services are unavailable in the meantime.",
  );

export const adapt = (name: string): Action => ({
  ...act("adaptSystem", "Switch to virtio", { name }),
  ask: {
    title: `Switch the SATA disks of ${name} to virtio?`,
    about: `Tests the guest’s virtio driver first. The disks change with the next restart. If it does not boot then, run: acpctl system set ${name} --disk DISK,bus=sata`,
  },
});
export const moveDisk = (name: string, disk: string, to: string): Action =>
  act("moveDisk", `Move to ${to}`, { name, disk, to });
/** Takes a system to another node; a running guest is migrated live. */
export const moveTo = (name: string, to: string): Action => act("moveSystem", "Move", { name, to });
/** A migration of rebalancing. Its reason goes into the event log. */
export const rebalance = (name: string, to: string, reason: string): Action => ({
  ...act("moveSystem", "Move", { name, to, reason }),
  command: moveTo(name, to).command,
});

/** The kinds that pages create or delete, each with the path of its list. */
const LISTS = {
  system: "/v1/systems",
  network: "/v1/networks",
  pool: "/v1/pools",
  firewall: "/v1/firewalls",
  pipeline: "/v1/pipelines",
  zone: "/v1/zones",
  ingress: "/v1/ingresses",
  mute: "/v1/mutes",
  rule: "/v1/rules",
  element: "/v1/elements",
  window: "/v1/windows",
  schedule: "/v1/schedules",
  share: "/v1/shares",
  mapping: "/v1/mappings",
  repository: "/v1/repositories",
  user: "/v1/users",
  grant: "/v1/grants",
  provider: "/v1/providers",
  "template-list": "/v1/template-lists",
} as const satisfies Partial<Record<Kind, PathWith<"post">>>;
type DeclaredKind = keyof typeof LISTS;
const scopeOf = (kind: Kind) =>
  ["system", "image", "share", "network", "firewall", "ingress", "schedule", "stack", "manifest", "proposal"].includes(
    kind,
  )
    ? "write"
    : "admin";
const creation = (kind: DeclaredKind, name: string, spec: object): Action => ({
  label: "Create",
  command: ["acpctl", kind, "create", word(name || "NAME"), ...flagsOf(spec)].join(" "),
  method: "POST",
  path: LISTS[kind],
  body: { name, spec } satisfies Record<Exclude<keyof NewSystem, "start" | "defaults" | "password" | "count">, unknown>,
  scope: scopeOf(kind),
});
const update = ({ kind, name, uid, version }: Resource, patch: object): Action => ({
  label: "Save",
  command: ["acpctl", kind, "set", word(name), ...flagsOf(patch)].join(" "),
  ...request("PATCH", "/v1/objects/{kind}/{object}", { kind, object: uid, if_version: version }),
  body: patch,
  scope: scopeOf(kind),
});
/** Declares an object. */
export const create = <K extends DeclaredKind, S extends Kinds[K]["input"]>(
  kind: K,
  name: string,
  spec: Exact<S, Spec<K>>,
): Action => creation(kind, name, spec);
/** Changes the spec of an object with a merge patch, in which `null` removes a field. */
export const change = <K extends Kind, P extends Patch<Spec<K>>>(
  resource: Resource<K>,
  patch: Exact<P, Spec<K>>,
): Action => update(resource, patch);
/** Gives an object the spec that it had earlier. */
export const restoreSpec = (resource: Resource, was: Resource): Action =>
  update(resource, patchBack(was.spec, resource.spec));
/**
 * Declares an object, or changes the fields that differ; a text: why there is nothing to do. Each given field replaces
 * the whole field of the spec, and `undefined` removes it. A section like `container` keeps the fields that are not given.
 */
export function declare<K extends DeclaredKind, S extends Partial<Kinds[K]["input"]>>(
  kind: K,
  name: string | undefined,
  fields: Exact<S, Spec<K>>,
  resource?: Resource<K>,
): Action | string {
  if (!resource) return name ? creation(kind, name, fields) : "Enter a name.";
  const patch = patchBack<object>(withFields(resource.spec, fields), resource.spec);
  return Object.keys(patch).length ? update(resource, patch) : "No changes yet.";
}
export const remove = (kind: Exclude<DeclaredKind, "system"> | "proposal", name: string): Action => ({
  ask: kind === "mute" ? undefined : { title: `Delete ${kind} ${name}?`, about: "This cannot be undone." },
  label: "Delete",
  command: `acpctl --yes ${kind} delete ${word(name)}`,
  ...request("DELETE", `${kind === "proposal" ? "/v1/proposals" : LISTS[kind]}/{name}`, { name }),
  scope: scopeOf(kind),
});

/** `on`: whether it works from now on. */
export const turnPipeline = (name: string, on: boolean): Action => ({
  label: on ? "Start" : "Stop",
  command: `acpctl pipeline ${on ? "start" : "stop"} ${word(name)}`,
  ...post(on ? "/v1/pipelines/{name}/start" : "/v1/pipelines/{name}/stop", { name }),
  scope: "admin",
});
export const replay = (on: string, name: string, hours: number): Action => ({
  ...act("replayPipeline", "Replay", { pipeline: name, since_ms: Date.now() - hours * 3_600_000 }, on),
  command: `acpctl --node ${word(on)} pipeline replay ${word(name)} --since ${hours}h`,
});

/** `kind`: of the object that the entry has changed. */
export const undo = (index: number, kind: Kind): Action => ({
  label: "Undo",
  command: `acpctl --yes event undo ${index}`,
  ...post("/v1/events/{index}/undo", { index }),
  scope: scopeOf(kind),
});

export const snapshot = (name: string, as: string, keepDays?: number, memory?: boolean): Action =>
  act("takeSnapshot", "Take snapshot", {
    name,
    snapshot: as,
    keep_ms: keepDays ? keepDays * 86_400_000 : undefined,
    memory: memory || undefined,
  });
/** `isRunning`: the guest is powered off first, and started when its disks are reverted. */
export const revert = (name: string, to: string, isRunning: boolean): Action => ({
  ...act("revertSystem", isRunning ? "Stop, revert and start" : "Revert", {
    name,
    snapshot: to,
    restart: isRunning || undefined,
  }),
  command: `acpctl snapshot restore ${word(name)} ${word(to)}`,
});
/** `from`: a snapshot; absent: the disks as they are now. */
export const clone = (name: string, to: string, from?: string): Action => ({
  label: "Clone",
  command: `acpctl system clone ${word(name)} ${word(fullName(to))}${from ? ` --snapshot ${word(from)}` : ""}`,
  ...post("/v1/systems/{name}/clone", { name }, { to: fullName(to), snapshot: from }),
  scope: "write",
  isJob: true,
});
export const publish = (name: string, image: string, from?: string): Action => ({
  label: "Create image",
  command: `acpctl image publish ${word(image)} --from ${word(from ? `${name}@${from}` : name)}`,
  ...post("/v1/systems/{name}/publish", { name }, { image, snapshot: from }),
  scope: "write",
  isJob: true,
});
export const deleteSnapshot = (name: string, which: string): Action =>
  act("deleteSnapshot", "Delete", { system: name, snapshot: which });

const withCommand = (action: Action, words: string[]): Action => ({ ...action, command: words.join(" ") });
export const backUp = (repository: string, system: string): Action =>
  act("createBackup", "Back up now", { repository, system });
export interface Restoring {
  /** The name of a new system; absent: the system itself is restored. */
  as?: string;
  /** The beginning of its id or time; absent: the newest backup. */
  at?: string;
  /** Absent: all disks. */
  disk?: string;
  /** The guest is powered off first, and started when its disks are restored. */
  isRunning: boolean;
  /** Starts the system. A new virtual machine runs while its data is fetched. */
  start?: boolean;
  /** The node of a new system; absent: the node of the original, or the one that serves this page. */
  on?: string;
  /** The other cluster that has made the backup. */
  from?: string;
}
export const restore = (
  repository: string,
  system: string,
  { at, disk, as, isRunning, start, on, from }: Restoring,
): Action =>
  withCommand(
    act(
      "restoreBackup",
      isRunning ? "Stop, restore and start" : on ? `Restore on ${on}` : start ? "Restore and start" : "Restore",
      { repository, system, at, from, disk, as, restart: isRunning || undefined, start: start || undefined },
      on,
    ),
    [
      "acpctl --yes backup restore",
      word(`${repository}/${system}`),
      ...switchesOf({ at, from, disk, as, on, restart: isRunning || undefined, start: start || undefined }),
    ],
  );
/** Fetches a backup of a system whose node has failed to `target`, and assigns the system to that node. */
export const takeOver = (
  repository: string,
  system: string,
  backup: string,
  target: string,
  isStarted: boolean,
): Action => ({
  ...act("fetchBackup", `Restore on ${target}`, { repository, system, backup }, target),
  command: [
    "acpctl --yes backup restore",
    word(`${repository}/${system}`),
    ...switchesOf({ at: backup, on: target, start: isStarted || undefined }),
  ].join(" "),
  next: {
    ...act("takeOverSystem", "Take over", { name: system, target, backup }),
    next: isStarted ? { ...start(system), after: { system, node: target } } : undefined,
  },
});
export const deleteBackup = (repository: string, system: string, at: string, from?: string): Action =>
  act("deleteBackup", "Delete", { repository, system, at, from });

/** `upload`: the name of a file on the node `on`. `importCommand` returns the command for the whole import. */
export const startImport = (on: string, upload: string, body: ImportMachineRequest): Action =>
  act("startImport", "Import", { upload, ...body }, on);
export const discardUpload = (on: string, upload: string): Action => act("discardUpload", "Discard", { upload }, on);

export const syncReplica = (target: string, system: string): Action =>
  act("syncReplica", "Sync now", { target, system });
/** `isOrphan`: the system was deleted, so the node with the replica executes it. */
export const deleteReplica = (target: string, system: string, isOrphan: boolean): Action =>
  act("deleteReplica", "Delete", { target, system }, isOrphan ? target : undefined);
/** Assigns a system to the node with its replica, and starts it there. `poweredOff`: the nodes that the user has confirmed to be off. */
export const promote = (
  target: string,
  system: string,
  restorePoint: string | undefined,
  poweredOff: string[],
): Action => ({
  ...act("promoteReplica", "Promote and start", {
    target,
    system,
    restore_point: restorePoint,
    powered_off: poweredOff,
  }),
  command: `acpctl --yes replica promote ${word(`${target}/${system}`)}`,
  next: { ...start(system), after: { system, node: target } },
});

/** Lets a system continue from a copy that may lack writes. */
export const promoteMirror = (target: string, system: string, poweredOff: string[]): Action => ({
  ...act("promoteMirror", "Continue from this copy", { target, system, powered_off: poweredOff }),
  command: `acpctl --yes mirror promote ${word(`${target}/${system}`)}`,
});

/** Gives an object another name, also where others name it. */
export const rename = (kind: "system" | "network" | "firewall", name: string, to: string): Action => ({
  label: "Rename",
  command: `acpctl ${kind} rename ${word(name)} ${word(to)}`,
  ...post(`${LISTS[kind]}/{name}/rename`, { name }, { name: to }),
  scope: "write",
});

export const park = (name: string): Action => act("parkNode", "Park", { name });
export const unpark = (name: string): Action => act("unparkNode", "Unpark", { name });
/** Moves the node's systems to other nodes, and places none there until it is undrained. */
export const drain = (name: string): Action => ({
  label: "Drain node",
  command: `acpctl node drain ${word(name)}`,
  ...post("/v1/nodes/{node}/drain", { node: name }, {}),
  scope: "write",
});
export const undrain = (name: string): Action => ({
  label: "Undrain node",
  command: `acpctl node undrain ${word(name)}`,
  ...post("/v1/nodes/{node}/undrain", { node: name }),
  scope: "write",
});
/** Reboots the host of a node, or powers it off. */
export const goDown = (name: string, action: "reboot" | "shutdown", how: RebootNodeRequest): Action => ({
  label: action === "reboot" ? "Reboot" : "Shut down",
  ...post(`/v1/nodes/{node}/${action}`, { node: name }, how),
  scope: "admin",
  command: ["acpctl --yes node", action, word(name), how.move_all && "--move-all", how.stop && "--stop"]
    .filter(Boolean)
    .join(" "),
});

export const startUpgrade = (how: UpgradeRequest): Action => ({
  label: "Start upgrade",
  ...post("/v1/upgrade/start", {}, how),
  scope: "admin",
  command: [
    "acpctl --yes upgrade start",
    how.keep_version && "--keep-version",
    how.host && "--host",
    how.reboot !== "never" && `--reboot ${how.reboot}`,
  ]
    .filter(Boolean)
    .join(" "),
});
export const selftest = (): Action => ({
  label: "Run selftest",
  ...post("/v1/selftest", {}, {}),
  scope: "admin",
  isJob: true,
  command: "acpctl selftest",
  ask: { title: "Run the selftest?", about: "Small guests are started on each server, tested, and deleted." },
});
export const changeUpgrade = (verb: "pause" | "resume" | "abort"): Action => ({
  label: upper(verb),
  command: `acpctl upgrade ${verb}`,
  ...post(`/v1/upgrade/${verb}`, {}),
  scope: "admin",
});
export const skipUpgrade = (name: string): Action => ({
  label: "Skip",
  command: `acpctl upgrade skip ${word(name)}`,
  ...post("/v1/upgrade/skip", {}, { name }),
  scope: "admin",
});
export const rollBackUpgrade = (version: string): Action => ({
  label: "Roll back",
  command: "acpctl --yes upgrade rollback",
  ...post("/v1/upgrade/rollback", {}),
  scope: "admin",
  ask: {
    title: `Roll back ${version}?`,
    about: "One node after the other installs the previous version of ACP. Guests keep running.",
  },
});
export const arm = (): Action => act("armFailover", "Resume failover", {});
export const disarm = (hours: number): Action => act("disarmFailover", "Pause failover", { for_ms: hours * 3_600_000 });
/** Confirms that a node that does not respond is switched off. */
export const vouch = (node: string): Action => act("vouchNode", "Confirm power-off", { node });
export const renameNode = (name: string, to: string): Action => act("renameNode", "Rename", { name, to });
export const readdress = (name: string, address: string): Action => act("readdressNode", "Save", { name, address });
export const assignDomain = (name: string, domain: string): Action => act("assignDomain", "Assign", { name, domain });
export const leave = (name: string): Action => ({
  label: "Remove from cluster",
  command: `acpctl --node ${word(name)} --yes node leave`,
  ...post("/v1/nodes/{node}/leave", { node: name }, {}),
  scope: "admin",
});
/** Removes a node that does not respond, and revokes its certificate. */
export const removeNode = (name: string, force?: true): Action => ({
  ...act("removeNode", "Remove node", { name, force }),
  ...request("DELETE", "/v1/nodes/{node}", { node: name, force }),
});

export const transfer = (to: string): Action => act("transferLeadership", "Make leader", { to });
export const setVoters = (voters: number): Action => act("setVoters", "Save", { voters });
export const setRole = (name: string, units: string[], nodes: string[]): Action =>
  act("setRole", "Save", { name, units, nodes });

const UNIT_VERBS = { start: "startService", stop: "stopService", restart: "restartService" } as const;
export const unit = (on: string, name: string, what: keyof typeof UNIT_VERBS): Action => ({
  ...act(UNIT_VERBS[what], upper(what), { name }, on),
  ask:
    what === "stop"
      ? {
          title: `Stop ${name} on ${on}?`,
          about: "Everything that needs this service fails on this node until it is started again.",
        }
      : undefined,
});

export const approve = (uid: string): Action => act("approveRequest", "Approve", { uid });
export const reject = (uid: string): Action => act("rejectRequest", "Reject", { uid });
export const revokeKey = (name: string): Action => ({
  ...act("revokeKey", "Revoke", { name }),
  ask: {
    title: `Revoke key ${name}?`,
    about: "Programs that use this key are refused at once. A revoked key cannot be restored.",
  },
});
/** Returns the secret of a new setup link. `isSecondFactor`: only removes the second factor instead. */
export const resetUser = (name: string, isSecondFactor = false): Action => ({
  label: "Reset",
  command: `acpctl user reset ${word(name)}${isSecondFactor ? " --second-factor" : ""}`,
  ...post("/v1/users/{name}/reset", { name }, { second_factor: isSecondFactor || undefined }),
  scope: "admin",
});
/** Links a user to a login at the provider. */
export const linkUser = (name: string, login: string): Action => ({
  label: "Link",
  command: `acpctl user link ${word(name)} --login ${word(login)}`,
  ...post("/v1/users/{name}/link", { name }, { login }),
  scope: "admin",
});
export const endSession = (uid: string): Action => ({
  label: "End session",
  command: `acpctl session end ${uid}`,
  ...request("DELETE", "/v1/sessions/{uid}", { uid }),
  scope: "read",
});
export const revokeToken = (uid: string): Action => act("revokeToken", "Revoke", { uid });
export const createKey = (
  name: string,
  scope: Scope,
  lifetimeDays?: number,
  limits?: Pick<CreateKeyRequest, "projects" | "mode">,
): Action =>
  act("createKey", "Create key", {
    name,
    scope,
    lifetime_ms: lifetimeDays ? lifetimeDays * 86_400_000 : undefined,
    ...limits,
  });
export const createToken = (): Action => act("createToken", "Create token", {});
export const deleteImage = (name: string, on: string): Action => ({
  ...act("deleteImage", "Delete", { name }, on),
  ask: {
    title: `Delete image ${name}?`,
    about: "Every node deletes its copy. To create systems from it again, import it again.",
  },
});
/** `name`: with its pool. */
export const resetTpm = (name: string, on: string): Action => act("resetTpm", "Reset TPM", splitVolume(name), on);
export const createVolume = (on: string, pool: string, name: string, bytes: number): Action =>
  act("createVolume", "Create", { pool, volume: fullName(name), size_bytes: bytes }, on);
export const expandVolume = (on: string, name: string, bytes: number): Action =>
  act("expandVolume", "Expand", { ...splitVolume(name), size_bytes: bytes }, on);
/** Copies or moves an unused volume to another pool or node. `name` and `target`: with their pools. */
export function copyVolume(on: string, name: string, to: string, target: string, isMoved: boolean): Action {
  const { pool, volume: volumeName } = splitVolume(target);
  if (!isMoved && to === on && name.startsWith(`${pool}/`))
    return {
      ...act("cloneVolume", "Copy", { ...splitVolume(name), target: volumeName }, on),
      command: `acpctl --node ${word(on)} volume clone ${word(name)} ${word(target)}`,
    };
  const words = to === on ? "" : ` --to ${word(to)}`;
  const command = isMoved
    ? `acpctl --node ${word(on)} volume move ${word(name)} ${word(target)}${words}`
    : `acpctl --node ${word(on)} volume copy ${word(name)} ${word(target)}${words}`;
  return {
    ...act(
      "copyVolume",
      isMoved ? "Move" : "Copy",
      {
        ...splitVolume(name),
        to: to === on ? undefined : to,
        target_pool: pool,
        target: volumeName,
        is_moved: isMoved || undefined,
      },
      on,
    ),
    command,
  };
}
export const cancelJob = (id: string, on: string): Action => act("cancelJob", "Cancel", { id }, on);
