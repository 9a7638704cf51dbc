//! The heading of the systems that lack backups for the same cause, with the button that fixes it.

import { declare } from "../actions";
import type { Thing } from "../api/shapes";
import { widened, type Cause } from "../backups";
import { rhythm } from "../schedule";
import { remedyOf } from "../troubles";
import { listed, some } from "../words";
import { ask, AskButton } from "./ask";
import { Said } from "./bits";
import { Remedy } from "./score";

export function CauseHead({ cause, schedules }: { cause: Cause; schedules: Thing[] }) {
  const names = cause.rows.map((row) => row.name);
  const count = names.length;
  return (
    <div className="row cause">
      {cause.kind === "unscheduled" ? (
        <>
          <span className="grow">{some(count, "system is", "systems are")} not in any backup schedule.</span>
          <AddToSchedule names={names} schedules={schedules} />
        </>
      ) : (
        <>
          <span className="grow">
            {cause.reason ? <>Backups fail: <Said text={cause.reason} /></> : `${some(count, "system has", "systems have")} missed two or more scheduled backups.`}
          </span>
          {remedyOf(cause.troubles).length > 0 && <Remedy steps={remedyOf(cause.troubles)} />}
        </>
      )}
    </div>
  );
}

function AddToSchedule({ names, schedules }: { names: string[]; schedules: Thing[] }) {
  // The health report names the same schedule.
  const [schedule] = schedules.filter(({ spec }) => spec.backup).sort((a, b) => (a.name < b.name ? -1 : 1));
  if (!schedule) return null;
  // Backups need space, so the dialog shows what the schedule will select.
  const listing = widened(schedule.spec.systems, names);
  const advice = listing ? "" : ` Enter a filter that also selects ${listed(names)}; * selects all systems.`;
  const question = ask({
    title: `Add to ${schedule.name}`,
    about: `Schedule ${schedule.name} backs up ${schedule.spec.systems} to ${schedule.spec.backup}, ${rhythm(schedule.spec)}. More systems need more space there.${advice}`,
    fields: { systems: { label: "Systems", value: listing ?? "*" } },
    make: ({ systems }) => (systems ? declare("schedule", undefined, { systems }, schedule) : "Enter systems; * selects all."),
  });
  return <AskButton question={question} look="s" />;
}
