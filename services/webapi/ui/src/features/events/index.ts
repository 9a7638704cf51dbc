//! The parts of this feature that others use.

export { type Line, Lines, Undo, useEventLines } from "./EventLines";
export { JobCounts, JobProgress, JobsDrawer, useJobCounts } from "./Jobs";
export { Timeline, useTravel } from "./Timeline";
