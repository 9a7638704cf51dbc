//! The parts of this feature that others use. Pages of the first load use those that begin with `Later`.

export { FormMenu, NewButton, ObjectActions } from "./actions";
export { LaterEditButton, LaterSections } from "./later";
export { default as ResourceSections, ResourceSection } from "./ResourceSection";
export { useObjectTargets } from "./useObjectTargets";
