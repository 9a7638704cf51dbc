//! Which events the pages list, and which they offer to undo. The server describes and checks them.

import type { Event } from "../api/schema";
import { browserSince } from "./format";

const INTERNAL_COMMANDS = ["set_controller", "set_learner", "prune", "delegate", "end_delegation"];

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
  !event.object || event.refused || isInternal(event)
    ? []
    : [...known]
        .filter((one) => one.index < event.index && one.object?.uid === event.object?.uid)
        .filter((one) => offersUndo(one) || (one.action?.type === "update" && !one.refused))
        .map((one) => one.index);
