//! The parts of this feature that others use.

export { ContainerLog } from "./ContainerLog";
export { newNic } from "./hardwareChanges";
export { MoveEffect } from "./MovePlan";
export { generatePassword } from "./NewPassword";
export { placing, simulate, spread, WhatIf } from "./PlacementDetails";
