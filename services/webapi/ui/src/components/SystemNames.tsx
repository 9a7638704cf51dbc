//! The systems that use a pool or a network, by name, and the matrix that a small site only shows on request.

import type { Resource } from "../api/resource";
import { SystemLink } from "./basics";

const NAMES_MAX = 30;

export function SystemNames({ systems }: { systems: Resource<"system">[] }) {
  return (
    <p className="row wrap small">
      {systems.slice(0, NAMES_MAX).map(({ uid, name }) => (
        <SystemLink key={uid} name={name} />
      ))}
      {systems.length > NAMES_MAX && <span className="s3">and {systems.length - NAMES_MAX} more</span>}
      {!systems.length && <span className="s3">No systems</span>}
    </p>
  );
}

/** `isOpen`: there is a fault, or the site is large. */
export const ByNode = ({ isOpen, children }: { isOpen: boolean; children: React.ReactNode }) => (
  <details className="sec" open={isOpen || undefined}>
    <summary className="s2">By node</summary>
    {children}
  </details>
);
