//! The notice after a deletion. It is part of the frame, because the page of a deleted object is gone.

import { IconX } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useSyncExternalStore } from "react";
import { useApi } from "../../api/client";
import { UndeleteButton } from "./UndeleteButton";

/** A system has the ID of its entry. The entry of a volume is found by name and node. */
export interface Deleted {
  name: string;
  uid?: string;
  node?: string;
}

let latest: Deleted | undefined;
const listeners = new Set<() => void>();
const subscribe = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};
export function offerUndo(object: Deleted | undefined): void {
  latest = object;
  for (const listener of listeners) listener();
}
const close = () => offerUndo(undefined);

/** It stays until it is closed, or its entry leaves the recycle bin. */
export function UndoNotice() {
  const object = useSyncExternalStore(subscribe, () => latest);
  const entries = useApi("/v1/trash", {}, { enabled: !!object }).data?.items;
  const entry = entries?.findLast(({ uid, name, node }) =>
    object?.uid ? uid === object.uid : name === object?.name && (!node || node === object.node),
  );
  if (!entry || entry.is_purging) return null;
  return (
    <div className="undo-notice row" role="status">
      <span className="grow wrapped">
        Moved <b>{entry.name}</b> to the{" "}
        <Link to="/trash" onClick={close}>
          <u>recycle bin</u>
        </Link>
        .
      </span>
      <UndeleteButton entry={entry} label="Undo" done={close} key={entry.uid} />
      <button type="button" className="btn quiet s" aria-label="Close" onClick={close}>
        <IconX size={14} stroke={1.75} />
      </button>
    </div>
  );
}
