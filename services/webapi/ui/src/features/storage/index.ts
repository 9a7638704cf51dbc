//! The parts of this feature that others use.

export { Devices, isDisk } from "./Devices";
export { importAction } from "./ImportImage";
