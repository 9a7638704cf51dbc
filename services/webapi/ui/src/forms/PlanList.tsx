//! A whole plan with all new values, for operations whose effect the form itself does not show.

import { IconArrowRight, IconPencil, IconPlus, IconTrash } from "@tabler/icons-react";
import type { Plan, PlannedChange } from "../api/schema";
import { Effect } from "../components/Effect";
import { size, upper } from "../lib/format";

function textOf({ path, old, new: next }: PlannedChange): string {
  // Rounding must not hide a change.
  const show = (value: unknown) =>
    typeof value === "number" && path.endsWith("_bytes") ? `${size(value)} (${value})` : JSON.stringify(value);
  return `${path}: ${old === undefined ? "" : `${show(old)} → `}${show(next) ?? "removed"}`;
}

export function PlanList({ plan: { changes, effects, warnings, unchecked } }: { plan: Plan }) {
  const cautions = [
    ...changes.flatMap(({ name, restart }) => restart.map((one) => `Pending restart of ${name}: ${one}`)),
    ...changes.flatMap(({ name, data_loss }) => data_loss.map((one) => `Data loss in ${name}: ${one}`)),
    ...changes.flatMap((change) => change.warnings ?? []),
    ...warnings,
    ...unchecked.map((one) => `Not checked: ${one}`),
  ];
  return (
    <ul className="effects" aria-label="Plan">
      {changes.map(({ action, kind, name, changes: fields }, at) => (
        <Effect
          key={at}
          icon={action === "create" ? IconPlus : action === "delete" ? IconTrash : IconPencil}
          title={`${upper(action)} ${kind} ${name}`}
        >
          {fields.length > 0 && <span className="mono s2 structure">{fields.map(textOf).join("\n")}</span>}
        </Effect>
      ))}
      {effects.map((one) => (
        <Effect key={one} icon={IconArrowRight} title={upper(one)} />
      ))}
      {cautions.map((one) => (
        <Effect key={one} title={upper(one)} />
      ))}
      {changes.length + effects.length === 0 && <Effect icon={IconArrowRight} title="Nothing changes" />}
    </ul>
  );
}
