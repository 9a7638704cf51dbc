//! The parts of this feature that others use.

export { nextOpening } from "./windows";
