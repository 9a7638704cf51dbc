//! The parts of this feature that others use.

export { isDisk } from "./Devices";
export { importAction } from "./ImportImage";
