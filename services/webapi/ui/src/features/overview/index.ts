//! The parts of this feature that others use.

export { isSmallSite, SystemLines } from "./SmallSite";
export { SystemMap } from "./SystemMap";
