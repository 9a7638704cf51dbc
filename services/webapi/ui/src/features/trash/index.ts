//! The parts of this feature that others use.

export { DeleteDialog } from "./DeleteDialog";
export { keepInWords, useKeepMs } from "./retention";
export { UndoNotice } from "./UndoNotice";
