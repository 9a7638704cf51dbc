//! The button that reverses the changes of a key or a user.

import { useState } from "react";
import { may } from "../../api/action";
import { useConnection } from "../../api/live";
import { ErrorBoundary, onDemand } from "../../components/ErrorBoundary";
import { useAt } from "../../lib/at";

const UndoDialog = onDemand(() => import("../../forms/UndoDialog"));

/** `by`: a name, `key/NAME` or `user/NAME`. */
export function UndoChanges({
  by,
  label = "Undo changes…",
  look = "s",
}: {
  by?: string;
  label?: string;
  look?: string;
}) {
  const [isOpen, setOpen] = useState(false);
  const isPast = useAt() !== undefined;
  if (!may(useConnection().identity?.scope, "write") || isPast) return null;
  const close = () => setOpen(false);
  return (
    <>
      <button type="button" className={`btn ${look}`} aria-haspopup="dialog" onClick={() => setOpen(true)}>
        {label}
      </button>
      {isOpen && (
        <ErrorBoundary part="The form" isOver close={close}>
          <UndoDialog by={by} close={close} />
        </ErrorBoundary>
      )}
    </>
  );
}
