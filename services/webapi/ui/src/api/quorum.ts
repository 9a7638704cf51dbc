//! Actions that change the configuration, and so need a quorum of the voters.

import type { Action } from "./action";

/** Requests that a node executes alone. The promotion of a replica restores the quorum itself. */
const LOCAL = [
  /^\/v1\/systems\/[^/]+\/(?:start|stop|reset|pause|resume|shutdown|restart|snapshot|revert)$/,
  /^\/v1\/systems\/[^/]+\/snapshots\//,
  /^\/v1\/backups\//,
  /^\/v1\/replicas\/[^/]+\/[^/]+(?:\/sync|\/promote)?$/,
  /^\/v1\/nodes\/[^/]+\/(?:volumes|services|jobs|pipelines)(?:\/|$)/,
];

export const needsQuorum = ({ path, next }: Action): boolean =>
  !LOCAL.some((one) => one.test(path)) || (!!next && needsQuorum(next));

/** Why such an action is disabled. */
export const NO_QUORUM = "No quorum: the configuration cannot be changed until a majority of the voters is back.";
