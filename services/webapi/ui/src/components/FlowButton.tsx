//! The button that opens a guided flow. The frame shows the dialog, so it stays when its button disappears.

import { type ComponentType, useSyncExternalStore } from "react";
import type { Action } from "../api/action";
import { useAt } from "../lib/at";
import { IN_THE_PAST, useObstacle } from "./ActionButton";
import { ErrorBoundary } from "./ErrorBoundary";

type FlowDialog = ComponentType<{ close: () => void }>;

let opened: FlowDialog | undefined;
const listeners = new Set<() => void>();
const subscribe = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};
export function openFlow(dialog: FlowDialog | undefined): void {
  opened = dialog;
  for (const listener of listeners) listener();
}
const close = () => openFlow(undefined);

/** The dialog of the flow that is open. */
export function OpenFlow() {
  const Dialog = useSyncExternalStore(subscribe, () => opened);
  return (
    Dialog && (
      <ErrorBoundary part="The dialog" isOver close={close}>
        <Dialog close={close} />
      </ErrorBoundary>
    )
  );
}

interface Props extends Pick<Action, "label" | "scope" | "path"> {
  dialog: FlowDialog;
  look?: string;
  children?: React.ReactNode;
}

/** It is disabled with the reason if the request of the flow would be refused. */
export function FlowButton({ dialog, look = "s", children, ...action }: Props) {
  const obstacle = useObstacle()(action);
  const why = useAt() === undefined ? obstacle : IN_THE_PAST;
  return (
    <button
      type="button"
      className={`btn ${look}`}
      aria-haspopup="dialog"
      aria-label={action.label}
      disabled={!!why}
      title={why}
      onClick={() => openFlow(dialog)}
    >
      {children ?? action.label}
    </button>
  );
}
