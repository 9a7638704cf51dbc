//! Which events the pages list, and which they offer to undo. The server describes and checks them.

import type { Event } from "../api/schema";
import { browserSince } from "./format";

const INTERNAL_COMMANDS = ["set_controller", "set_learner", "prune", "delegate", "end_delegation"];

/** The objects that an event is about. An undo or an approved proposal can have several. */
export const objectsOf = ({ object, objects }: Event) => objects ?? (object ? [object] : []);
export const isAbout = (event: Event, uid: string): boolean => objectsOf(event).some((object) => object.uid === uid);

/** Whether an event is routine work of the cluster. Lists only show it if they are filtered. */
export const isInternal = ({ action, object }: Event): boolean =>
  object?.kind === "alarm" ||
  ["verdict", "lease", "feature_level"].includes(action?.type ?? "") ||
  (action?.type === "move" && action.from === action.to) ||
  action?.change?.change === "confirmed" ||
  INTERNAL_COMMANDS.includes(action?.command?.type ?? "") ||
  (action?.command?.type === "create_key" && !!browserSince(action.command.name ?? ""));

/** The undo of a creation deletes the object. Only the object's page offers that, because it tells what is lost. */
export const offersUndo = (event: Event): boolean =>
  event.undo.possible && event.action?.type !== "create" && !isInternal(event);

/** The indexes of the known events whose `undo` a new event can have changed. */
export const outdatedBy = (event: Event, known: Iterable<Event>): number[] =>
  event.refused || isInternal(event)
    ? []
    : [...known]
        .filter((one) => one.index < event.index && objectsOf(event).some(({ uid }) => isAbout(one, uid)))
        .filter((one) => offersUndo(one) || (["update", "batch"].includes(one.action?.type ?? "") && !one.refused))
        .map((one) => one.index);
