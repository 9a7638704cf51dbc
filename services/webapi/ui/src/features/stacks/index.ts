//! The parts of this feature that others use.

export { NewApplicationButton } from "./buttons";
