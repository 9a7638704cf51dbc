//! The actions of the recycle bin, and of protection against deletion.

import { flagTime } from "../lib/format";
import { switchesOf, word } from "../lib/spec";
import { type Action, act } from "./action";
import { request } from "./request";
import { splitVolume } from "./resource";
import type { TrashItem } from "./schema";

/** Only admins may skip the recycle bin, and `acpctl` asks them to confirm. */
const purging = (action: Action, purge?: true): Action =>
  purge ? { ...action, scope: "admin", command: action.command.replace("acpctl", "acpctl --yes") } : action;

/** `force`: powers a running system off first. `purge`: deletes its data at once. */
export const deleteSystem = (name: string, { force, purge }: { force?: true; purge?: true } = {}): Action =>
  purging(
    {
      ...act("deleteSystem", "Delete", { name, force, purge }),
      ...request("DELETE", "/v1/systems/{name}", { name, force, purge }),
    },
    purge,
  );

/** `name`: with its pool. */
export const deleteVolume = (name: string, node: string, purge?: true): Action =>
  purging(
    {
      ...act("deleteVolume", "Delete", { ...splitVolume(name), purge }, node),
      ...request("DELETE", "/v1/volumes/{pool}/{volume}", { ...splitVolume(name), node, purge }),
    },
    purge,
  );

/** `name`: what the command calls the entry. A name selects the newest entry that has it. */
export const undelete = (
  { uid, name }: Pick<TrashItem, "uid" | "name">,
  options: { as?: string; reassign?: true } = {},
): Action => ({
  ...act("undelete", "Restore", { name: uid, ...options }),
  command: ["acpctl undelete", word(name), ...switchesOf(options)].join(" "),
});

export const purge = ({ uid, kind, name }: TrashItem): Action => ({
  ...act("purgeTrash", "Delete permanently", { name: uid }),
  command: `acpctl --yes trash purge ${uid}`,
  ask: {
    title: `Delete ${kind} ${name} permanently?`,
    about: `Deletes ${kind === "system" ? "the disks that were created for it" : "its data"}, with all snapshots. This cannot be undone.`,
  },
});

export function setRetention(keepMs: number): Action {
  const time = keepMs % DAY_MS ? flagTime(keepMs / 1000) : `${keepMs / DAY_MS}d`;
  return { ...act("setRetention", "Save", { keep_ms: keepMs }), command: `acpctl trash set --keep ${time}` };
}
export const DAY_MS = 86_400_000;

export const protect = (name: string, isOn: boolean): Action => ({
  ...act(isOn ? "protect" : "unprotect", isOn ? "Protect" : "Unprotect", { kind: "system", name }),
  command: `acpctl ${isOn ? "protect" : "unprotect"} ${word(name)}`,
});
