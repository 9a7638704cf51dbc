//! The dialog that reverses the changes of a key or a user. It is loaded on demand.

import { OPERATIONS } from "../api/document";
import { OperationDialog } from "./OperationDialog";

const UNDO = OPERATIONS.find(({ id }) => id === "undoChanges")!;
const HOUR_MS = 3_600_000;

export default function UndoDialog({ by, close }: { by?: string; close: () => void }) {
  return <OperationDialog operation={UNDO} initial={{ ...(by && { by }), since_ms: HOUR_MS }} close={close} />;
}
