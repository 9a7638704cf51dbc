//! The parts of this feature that others use.

export { Lines, useEvents, who } from "./EventLines";
export { JobCounts, JobProgress, JobsDrawer, useJobCounts } from "./Jobs";
export { Timeline, useTravel } from "./Timeline";
export { UndoChanges } from "./UndoChanges";
