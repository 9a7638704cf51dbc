//! The effects of a plan: each has an icon, a short sentence, and details below it.

import { type Icon, IconArchive, IconRefresh } from "@tabler/icons-react";
import type { ApiRequest } from "../api/request";
import type { Resource } from "../api/resource";
import { usePlan } from "../forms/usePlan";
import { span, upper, when } from "../lib/format";
import { isOff } from "../lib/states";
import { Glyph } from "./Glyph";

/** Without an icon, the effect is a warning. */
export function Effect({
  icon: Shape,
  title,
  children,
}: {
  icon?: Icon;
  title: React.ReactNode;
  children?: React.ReactNode;
}) {
  return (
    <li>
      {Shape ? <Shape size={16} stroke={1.75} className="icon s3" /> : <Glyph shape="warn" size={14} />}
      <span className={Shape ? "wrapped" : "wrapped warn"}>
        {title}
        {children && <small className={Shape ? "small s3" : "small"}>{children}</small>}
      </span>
    </li>
  );
}

const WEEK_MS = 7 * 86_400_000;

/** The effects that a revert and a restore have in common. `action`: its request, for the server's plan. `children`: further ones. */
export function RollbackEffects({
  system,
  action,
  taken,
  hasMemory,
  children,
}: {
  system: Resource<"system">;
  action: ApiRequest;
  taken: number;
  hasMemory?: boolean;
  children?: React.ReactNode;
}) {
  const verdict = usePlan(action);
  const planned = verdict?.isOutdated ? undefined : verdict?.plan?.effects;
  return (
    <ul className="effects">
      {(hasMemory || !isOff(system)) && (
        <Effect
          icon={IconRefresh}
          title={isOff(system) ? `${system.name} starts` : `${system.name} stops and starts again`}
        >
          {hasMemory ? "the guest continues from that moment" : "it is powered off, not shut down"}
        </Effect>
      )}
      <Effect title={`The disks lose the last ${span(Date.now() - taken)}`}>
        everything written since {when(taken)}
      </Effect>
      <Effect icon={IconArchive} title={`You can undo this until ${when(Date.now() + WEEK_MS)}`}>
        {planned?.map((effect) => `${upper(effect)}.`).join(" ") ?? "a snapshot keeps the current state"}
      </Effect>
      {children}
    </ul>
  );
}
