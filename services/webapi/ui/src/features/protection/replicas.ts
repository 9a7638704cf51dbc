//! Replicas: recent copies of a system's disks on other nodes.

import { nodeOf, type Resource, statusOf } from "../../api/resource";

export interface SystemReplica {
  /** `NODE/SYSTEM`. */
  name: string;
  /** The node that stores it. */
  node: string;
  system: string;
  /** Absent: the node has not received anything yet. */
  systemUid?: string;
  /** Id and time of the newest complete state; absent: no transfer has completed. */
  restorePoint?: string;
  taken?: number;
  bytes?: number;
  /** Why the last transfer failed. */
  error: string;
  /** Why it is no longer needed. */
  obsolete: string;
}

/** If the first transfer has failed, there are only statistics, so node and system are read from the name. */
export function toReplica(resource: Resource<"replica">): SystemReplica {
  const [node = "", system = ""] = resource.name.split("/");
  const {
    system_uid: systemUid,
    restore_point: restorePoint,
    taken_ms: taken,
    allocated_bytes: bytes,
    reason: obsolete = "",
  } = statusOf(resource);
  return {
    name: resource.name,
    node,
    system,
    systemUid,
    restorePoint: restorePoint ?? undefined,
    taken: taken ?? undefined,
    bytes,
    obsolete,
    error: resource.stats.error ?? "",
  };
}

/** A new system can have the name of a deleted one. */
export const isReplicaOf = (replica: SystemReplica, system: Resource<"system">): boolean =>
  replica.systemUid ? replica.systemUid === system.uid : replica.system === system.name;

/** The replicas of a system, the newest first. */
export const replicasOf = (all: SystemReplica[], system: Resource<"system">): SystemReplica[] =>
  all.filter((one) => isReplicaOf(one, system)).sort((a, b) => (b.taken ?? 0) - (a.taken ?? 0));

/** `silent`: the nodes that are not online. */
export const canPromote = (replica: SystemReplica, system: Resource<"system">, silent: ReadonlySet<string>): boolean =>
  !!replica.restorePoint && silent.has(nodeOf(system)) && !silent.has(replica.node);
