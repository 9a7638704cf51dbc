//! The parts of this feature that others use.

export { copiesOf, exposedOf, isOfSystem } from "./backups";
export { SetUpBackupsButton } from "./buttons";
export { Protection } from "./Protection";
export { NodeDown, Replicas, useReplicas } from "./ReplicaList";
export { Restoring } from "./Restoring";
export { copies, nextName, TakeSnapshot } from "./Snapshots";
