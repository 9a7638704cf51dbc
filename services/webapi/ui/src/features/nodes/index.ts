//! The parts of this feature that others use.

export { AddNodeButton, ClusterButtons } from "./buttons";
