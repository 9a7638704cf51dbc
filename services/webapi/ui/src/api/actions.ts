//! All actions that the pages offer.

import { upper } from "../lib/format";
import { flagsOf, patchBack, switchesOf, word } from "../lib/spec";
import { type Action, act } from "./action";
import type { Json, Resource } from "./shapes";

const at = encodeURIComponent;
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
export const rebalance = (name: string, to: string, why: string): Action => ({
  ...moveTo(name, to),
  body: { to, why },
});

type Declared =
  | "system"
  | "network"
  | "pool"
  | "firewall"
  | "pipeline"
  | "zone"
  | "ingress"
  | "mute"
  | "rule"
  | "element"
  | "window"
  | "schedule"
  | "share"
  | "mapping"
  | "repository"
  | "user"
  | "grant"
  | "provider";
const PLURALS: Partial<Record<Declared, string>> = { ingress: "ingresses", repository: "repositories" };
const plural = (kind: Declared): string => PLURALS[kind] ?? `${kind}s`;
const scopeOf = (kind: string) =>
  ["system", "image", "share", "network", "firewall", "ingress", "schedule", "manifest"].includes(kind)
    ? "write"
    : "admin";
/** Declares an object. */
export const create = (kind: Declared, name: string, spec: Json): Action => ({
  label: "Create",
  command: ["acpctl", kind, "create", word(name || "NAME"), ...flagsOf(spec)].join(" "),
  method: "POST",
  path: `/v1/${plural(kind)}`,
  body: { name, spec },
  scope: scopeOf(kind),
});
/** Changes what is asked of an object: a merge patch, in which `null` takes something away. */
export const change = (resource: Resource, patch: Json): Action => ({
  label: "Save",
  command: ["acpctl", resource.kind, "set", word(resource.name), ...flagsOf(patch)].join(" "),
  method: "PATCH",
  path: `/v1/objects/${resource.kind}/${resource.uid}?if_version=${resource.version}`,
  body: patch,
  scope: scopeOf(resource.kind),
});
/** Declares an object, or changes what of it is asked to be different; a text: why there is nothing to do. `undefined` takes a field away. */
export function declare(kind: Declared, name: string | undefined, asked: Json, resource?: Resource): Action | string {
  if (!resource) return name ? create(kind, name, asked) : "Enter a name.";
  const patch = patchBack({ ...resource.spec, ...asked }, resource.spec);
  return Object.keys(patch).length ? change(resource, patch) : "No changes yet.";
}
export const remove = (kind: Declared, name: string): Action => ({
  ask:
    kind === "mute" || kind === "system"
      ? undefined
      : { title: `Delete ${kind} ${name}?`, about: "This cannot be undone." },
  label: "Delete",
  command: `acpctl --yes ${kind} delete ${word(name)}`,
  method: "DELETE",
  path: `/v1/${plural(kind)}/${at(name)}`,
  scope: scopeOf(kind),
  isJob: kind === "system",
});
/** Powers a running system off, then deletes it. */
export const removeRunning = (name: string): Action => ({
  ...act("deleteSystem", "Delete", { name, force: true }),
  path: `/v1/systems/${at(name)}?force=true`,
});

/** `on`: whether it works from now on. */
export const turnPipeline = (name: string, on: boolean): Action => ({
  label: on ? "Start" : "Stop",
  command: `acpctl pipeline ${on ? "start" : "stop"} ${word(name)}`,
  method: "POST",
  path: `/v1/pipelines/${at(name)}/${on ? "start" : "stop"}`,
  scope: "admin",
});
export const replay = (on: string, name: string, hours: number): Action => ({
  ...act("replayPipeline", "Replay", { pipeline: name, since_ms: Date.now() - hours * 3_600_000 }, on),
  command: `acpctl --node ${word(on)} pipeline replay ${word(name)} --since ${hours}h`,
});

/** `kind`: of the object that the entry has changed. */
export const undo = (index: number, kind: string): Action => ({
  label: "Undo",
  command: `acpctl --yes event undo ${index}`,
  method: "POST",
  path: `/v1/events/${index}/undo`,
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
export const revert = (name: string, to: string, isRunning: boolean): Action =>
  act("revertSystem", isRunning ? "Stop, revert and start" : "Revert", {
    name,
    snapshot: to,
    restart: isRunning || undefined,
  });
/** `from`: a snapshot; absent: the disks as they are now. */
export const clone = (name: string, to: string, from?: string): Action => ({
  label: "Clone",
  command: `acpctl system clone ${word(name)} ${word(to)}${from ? ` --snapshot ${word(from)}` : ""}`,
  method: "POST",
  path: `/v1/systems/${at(name)}/clone`,
  body: { name: to, snapshot: from },
  scope: "write",
  isJob: true,
});
export const publish = (name: string, image: string, from?: string): Action => ({
  label: "Create image",
  command: `acpctl image publish ${word(image)} --from ${word(from ? `${name}@${from}` : name)}`,
  method: "POST",
  path: `/v1/systems/${at(name)}/publish`,
  body: { image, snapshot: from },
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
export const planImport = (on: string, upload: string, request: Json): Action =>
  act("planImport", "Plan", { upload, ...request }, on);
export const startImport = (on: string, upload: string, request: Json): Action =>
  act("startImport", "Import", { upload, ...request }, on);
export const discardUpload = (on: string, upload: string): Action => act("discardUpload", "Discard", { upload }, on);

export const syncReplica = (target: string, system: string): Action =>
  act("syncReplica", "Sync now", { target, system });
/** `isOrphan`: the system was deleted, so the node with the replica executes it. */
export const deleteReplica = (target: string, system: string, isOrphan: boolean): Action =>
  act("deleteReplica", "Delete", { target, system }, isOrphan ? target : undefined);
/** Assigns a system to the node with its replica, and starts it there. */
/** `poweredOff`: the nodes that the user has confirmed to be off. */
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

/** Gives an object another name, also where others name it. */
export const rename = (kind: "system" | "network" | "firewall", name: string, to: string): Action => ({
  label: "Rename",
  command: `acpctl ${kind} rename ${word(name)} ${word(to)}`,
  method: "POST",
  path: `/v1/${kind}s/${at(name)}/rename`,
  body: { name: to },
  scope: "write",
});

export const park = (name: string): Action => act("parkNode", "Park", { name });
export const unpark = (name: string): Action => act("unparkNode", "Unpark", { name });
/** Moves the node's systems to other nodes, and places none there until it is undrained. */
export const drain = (name: string): Action => ({
  label: "Drain node",
  command: `acpctl node drain ${word(name)}`,
  method: "POST",
  path: `/v1/nodes/${at(name)}/drain`,
  body: {},
  scope: "write",
});
export const undrain = (name: string): Action => ({
  label: "Undrain node",
  command: `acpctl node undrain ${word(name)}`,
  method: "POST",
  path: `/v1/nodes/${at(name)}/undrain`,
  scope: "write",
});
/** Reboots the host of a node, or powers it off. */
export const goDown = (
  name: string,
  action: "reboot" | "shutdown",
  how: { move_all: boolean; stop: boolean },
): Action => ({
  label: action === "reboot" ? "Reboot" : "Shut down",
  method: "POST",
  path: `/v1/nodes/${at(name)}/${action}`,
  body: how,
  scope: "admin",
  command: ["acpctl --yes node", action, word(name), how.move_all && "--move-all", how.stop && "--stop"]
    .filter(Boolean)
    .join(" "),
});
export interface UpgradeRequest {
  keep_version: boolean;
  host: boolean;
  reboot: string;
}
export const startUpgrade = (how: UpgradeRequest): Action => ({
  label: "Start upgrade",
  method: "POST",
  path: "/v1/upgrade/start",
  body: how,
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
export const changeUpgrade = (verb: "pause" | "resume" | "abort"): Action => ({
  label: upper(verb),
  command: `acpctl upgrade ${verb}`,
  method: "POST",
  path: `/v1/upgrade/${verb}`,
  scope: "admin",
});
export const skipUpgrade = (name: string): Action => ({
  label: "Skip",
  command: `acpctl upgrade skip ${word(name)}`,
  method: "POST",
  path: "/v1/upgrade/skip",
  body: { name },
  scope: "admin",
});
export const rollBackUpgrade = (version: string): Action => ({
  label: "Roll back",
  command: "acpctl --yes upgrade back",
  method: "POST",
  path: "/v1/upgrade/back",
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
  method: "POST",
  path: `/v1/nodes/${at(name)}/leave`,
  body: {},
  scope: "admin",
});
/** Removes a node that does not respond, and revokes its certificate. */
export const removeNode = (name: string): Action => act("removeNode", "Remove node", { name });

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
  method: "POST",
  path: `/v1/users/${at(name)}/reset`,
  body: isSecondFactor ? { second_factor: true } : {},
  scope: "admin",
});
/** Links a user to a login at the provider. */
export const linkUser = (name: string, login: string): Action => ({
  label: "Link",
  command: `acpctl user link ${word(name)} --login ${word(login)}`,
  method: "POST",
  path: `/v1/users/${at(name)}/link`,
  body: { login },
  scope: "admin",
});
export const endSession = (uid: string): Action => ({
  label: "End session",
  command: `acpctl session end ${uid}`,
  method: "DELETE",
  path: `/v1/sessions/${at(uid)}`,
  scope: "read",
});
export const revokeToken = (uid: string): Action => act("revokeToken", "Revoke", { uid });
export const createKey = (name: string, scope: string, lifetimeDays?: number): Action =>
  act("createKey", "Create key", { name, scope, lifetime_ms: lifetimeDays ? lifetimeDays * 86_400_000 : undefined });
export const createToken = (): Action => act("createToken", "Create token", {});
export const deleteImage = (name: string, on: string): Action => ({
  ...act("deleteImage", "Delete", { name }, on),
  ask: {
    title: `Delete image ${name}?`,
    about: "Every node deletes its copy. To create systems from it again, import it again.",
  },
});
/** `name`: with its pool. */
const volume = (name: string): Json => ({ pool: name.split("/")[0], volume: name.split("/")[1] });
export const deleteVolume = (name: string, on: string): Action => act("deleteVolume", "Delete", volume(name), on);
export const resetTpm = (name: string, on: string): Action => act("resetTpm", "Reset TPM", volume(name), on);
export const createVolume = (on: string, pool: string, name: string, bytes: number): Action =>
  act("createVolume", "Create", { pool, volume: name, size_bytes: bytes }, on);
export const expandVolume = (on: string, name: string, bytes: number): Action =>
  act("expandVolume", "Expand", { ...volume(name), size_bytes: bytes }, on);
/** Copies or moves an unused volume to another pool or node. `name` and `target`: with their pools. */
export function copyVolume(on: string, name: string, to: string, target: string, isMoved: boolean): Action {
  const [pool, volumeName] = target.split("/");
  if (!isMoved && to === on && name.startsWith(`${pool}/`))
    return {
      ...act("cloneVolume", "Copy", { ...volume(name), target: volumeName }, on),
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
        ...volume(name),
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
