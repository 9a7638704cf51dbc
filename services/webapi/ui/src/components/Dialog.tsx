//! A dialog with its own fields. Once something is typed, Esc warns before it discards the input.

import { Modal, type ModalProps } from "@mantine/core";
import { useWindowEvent } from "@mantine/hooks";
import { useRef, useState } from "react";

export function Dialog({ children, ...props }: Omit<ModalProps, "opened">) {
  /** The field that was changed last. It is gone when the dialog shows its result. */
  const changed = useRef<Element>(undefined);
  const [isWarned, setWarned] = useState(false);
  const onKey = (event: KeyboardEvent) => {
    if (event.key !== "Escape" || event.isComposing || event.repeat) return;
    if (changed.current?.isConnected && !isWarned) setWarned(true);
    else props.onClose();
  };
  useWindowEvent("keydown", onKey, { capture: true });
  const onInput = ({ target }: React.SyntheticEvent) => {
    changed.current = target as Element;
    setWarned(false);
  };
  return (
    <Modal {...props} opened closeOnEscape={false}>
      <div onInput={onInput}>{children}</div>
      {isWarned && (
        <p className="warn small discard" role="alert">
          Press Esc again to discard your input.
        </p>
      )}
    </Modal>
  );
}
