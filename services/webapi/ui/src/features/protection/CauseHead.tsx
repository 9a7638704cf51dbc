//! The heading of the systems that lack backups for the same cause, with the button that fixes it.

import { IconPlus } from "@tabler/icons-react";
import { declare } from "../../api/actions";
import type { Resource } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import { Said } from "../../components/basics";
import { Effect } from "../../components/Effect";
import { Remedies } from "../../components/Remedies";
import { free } from "../../forms/choices";
import { ask, FormButton, type Question } from "../../forms/FormDialog";
import { listed, some } from "../../lib/format";
import { remediesOf } from "../../lib/remedies";
import { hasVolumes } from "../../lib/states";
import { type Cause, widened } from "./backups";
import { rhythm, selectionChange } from "./schedule";

export function CauseHead({ cause, schedules }: { cause: Cause; schedules: Resource<"schedule">[] }) {
  const names = cause.rows.map((row) => row.name);
  const count = names.length;
  return (
    <div className="row cause">
      {cause.kind === "unscheduled" ? (
        <>
          <span className="grow">{some(count, "system is", "systems are")} not in any backup schedule.</span>
          <AddToSchedule names={names} schedules={schedules} />
        </>
      ) : cause.kind === "replica" ? (
        <span className="grow">{some(count, "system has", "systems have")} a replica that is late or failing.</span>
      ) : (
        <>
          <span className="grow">
            {cause.reason ? (
              <>
                Backups fail: <Said text={cause.reason} />
              </>
            ) : (
              `${some(count, "system has", "systems have")} missed two or more scheduled backups.`
            )}
          </span>
          <Remedies remedies={remediesOf(cause.problems)} />
        </>
      )}
    </div>
  );
}

/** Creates a schedule like an existing one, for other systems. */
function secondSchedule(
  { name, spec }: Resource<"schedule">,
  names: string[],
  schedules: Resource<"schedule">[],
): Question {
  const { backup, every_s, at, time_zone, keep } = spec;
  return ask({
    title: "Schedule backups",
    about: (
      <>
        Names cannot be added to the filter <code className="mono">{spec.systems}</code> of the schedule {name}. A
        second schedule also runs {rhythm(spec)}, and stores its backups in {backup}.
      </>
    ),
    fields: {
      as: {
        label: "Name",
        value: free(
          name,
          schedules.map((one) => one.name),
        ),
      },
      filter: { label: "Systems", value: names.join(",") },
    },
    make: ({ as, filter }) =>
      filter.trim()
        ? declare("schedule", as, { systems: filter, backup, every_s, at, time_zone, keep })
        : "Enter systems.",
  });
}

/** Names that a preview lists. */
const NAMES_MAX = 20;

function AddToSchedule({ names, schedules }: { names: string[]; schedules: Resource<"schedule">[] }) {
  const systems = useResourcesAt("system").resources.filter(hasVolumes);
  // The health report names the same schedule.
  const all = schedules.filter(({ spec }) => spec.backup).sort((a, b) => (a.name < b.name ? -1 : 1));
  const schedule = all.find(({ spec }) => widened(spec.systems, names)) ?? all[0];
  if (!schedule) return null;
  const before: string = schedule.spec.systems;
  const after = widened(before, names);
  // A filter cannot say "this condition, or these names".
  if (!after) return <FormButton question={secondSchedule(schedule, names, schedules)} look="s" />;
  const isExtended = (filter: string) => !/[ =<>]/.test(filter) && filter.startsWith(`${before},`);
  const question = ask({
    title: `Add to ${schedule.name}`,
    about: (
      <>
        The schedule {schedule.name} runs {rhythm(schedule.spec)} and stores its backups in {schedule.spec.backup}. Its
        filter is <code className="mono">{before}</code>.
      </>
    ),
    fields: { filter: { label: "New filter", value: after } },
    preview: ({ filter }) => {
      if (!filter.trim() || filter === before) return null;
      const { added, removed } = selectionChange(systems, before, filter);
      const missing = names.filter((name) => !added.includes(name));
      return (
        <ul className="effects">
          {added.length > 0 && <Effect icon={IconPlus} title={`Adds ${listed(added, NAMES_MAX)}`} />}
          {removed.length > 0 && <Effect title={`Stops backing up ${listed(removed, NAMES_MAX)}`} />}
          {missing.length > 0 && <Effect title={`Does not add ${listed(missing, NAMES_MAX)}`} />}
          {!isExtended(filter) && (
            <Effect
              title={
                <>
                  Replaces the filter <code className="mono">{before}</code>
                </>
              }
            >
              {filter === "*"
                ? "All systems are backed up, including future ones."
                : "Future systems that match only the old filter are not backed up. To keep it, create a second schedule instead."}
            </Effect>
          )}
        </ul>
      );
    },
    make: ({ filter }) => {
      const made = filter.trim()
        ? declare("schedule", undefined, { systems: filter }, schedule)
        : "Enter systems; * selects all.";
      return typeof made === "string"
        ? made
        : { ...made, label: isExtended(filter) ? "Add systems" : "Replace filter" };
    },
  });
  return <FormButton question={question} look="s" />;
}
