//! The parts of this feature that others use.

export { SystemMap } from "./SystemMap";
