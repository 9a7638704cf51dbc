//! The parts of this feature that others use.

export { HealthLines, HealthReport, isOfNode, Notes, useMemberStyle, useScore } from "./HealthReport";
export { AddNotificationButton, isNotifying } from "./Notifications";
