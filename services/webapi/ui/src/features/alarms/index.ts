//! The parts of this feature that others use.

export { HealthLines, HealthReport, isOfNode, Notes, Remedy, useMemberStyle, useScore } from "./HealthReport";
