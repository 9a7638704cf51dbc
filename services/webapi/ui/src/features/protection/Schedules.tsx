//! Schedules, which create snapshots, backups or replicas regularly.

import { IconClock } from "@tabler/icons-react";
import { declare, remove } from "../../api/actions";
import { useMembers } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { ScheduleSpec } from "../../api/schema";
import { Head, Time } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { ask, type Field, FormButton, listOf, More, type Question } from "../../forms/FormDialog";
import { EVERY, often, purpose, retention, rhythm } from "./schedule";

/** The choice for replicas. No repository can have this name. */
const REPLICAS = "/replicas";
const isReplicating = ({ creates }: Record<string, string>): boolean => creates === REPLICAS;
const isKeeping = (values: Record<string, string>): boolean => !isReplicating(values);

function frequency(seconds: number, only: Field["only"]): Field {
  return {
    label: "Frequency",
    choices: [...new Set([...Object.keys(EVERY), often(seconds)])],
    value: often(seconds),
    only,
  };
}

function scheduleQuestion(
  repositories: Resource<"repository">[],
  members: string[],
  schedule?: Resource<"schedule">,
): Question {
  const spec: Partial<ScheduleSpec> = schedule?.spec ?? {};
  const nodes = [...new Set<string>([...members, ...(spec.replicate ?? [])])];
  const choices = [
    { value: "", label: "snapshots, beside the disks" },
    ...repositories.map(({ name }) => ({ value: name, label: `backups in ${name}` })),
  ];
  if (nodes.length > 1 || spec.replicate) choices.push({ value: REPLICAS, label: "replicas on other nodes" });
  return ask({
    title: schedule ? "Edit" : "New schedule",
    about: "Creates snapshots, backups or replicas of the selected systems regularly.",
    fields: {
      ...(schedule ? {} : { name: { label: "Name", value: "nightly" } }),
      creates: {
        label: "Creates",
        choices,
        value: spec.replicate ? REPLICAS : (spec.backup ?? (schedule ? "" : repositories[0]?.name)),
      },
      systems: { label: "Systems", hint: "web-* node!=n2", value: spec.systems ?? "*" },
      to: {
        label: "Nodes that get a replica",
        choices: nodes,
        many: true,
        value: spec.replicate?.join(","),
        hint: "Select only virtual machines with local disks.",
        only: isReplicating,
      },
      interval: frequency(spec.every_s ?? 300, isReplicating),
      every: frequency(spec.every_s ?? 86_400, isKeeping),
      at: { label: "Time of day (UTC)", value: spec.at ?? "02:30", only: isKeeping },
      keep: {
        label: "Number to keep for each system",
        hint: "7, or daily=7,weekly=4",
        value: spec.keep ?? "7",
        only: isKeeping,
      },
    } as Record<"name" | "creates" | "systems" | "to" | "interval" | "every" | "at" | "keep", Field>,
    make: ({ name, creates, systems, to, interval, every, at, keep }) => {
      if (!systems) return "Enter systems; * selects all.";
      if (creates === REPLICAS)
        return to
          ? declare(
              "schedule",
              name,
              { systems, backup: undefined, replicate: listOf(to), every_s: EVERY[interval] ?? spec.every_s },
              schedule,
            )
          : "Choose a node.";
      if (!/^([01]\d|2[0-3]):[0-5]\d$/.test(at)) return "Enter a time like 02:30.";
      if (!keep) return "Enter how many to keep, like 7.";
      return declare(
        "schedule",
        name,
        {
          systems,
          backup: creates || undefined,
          replicate: undefined,
          every_s: EVERY[every] ?? spec.every_s,
          at,
          keep,
        },
        schedule,
      );
    },
  });
}

export function Schedules({ repositories }: { repositories: Resource<"repository">[] }) {
  const { resources: schedules, ready } = useResources("schedule");
  const nodes = useMembers().map((one) => one.name);
  if (!ready) return null;
  return (
    <section className="sec">
      <Head title="Schedules" more={<FormButton question={scheduleQuestion(repositories, nodes)} look="s" />} />
      <ul className="lines">
        {schedules.map((schedule) => {
          const taken = Math.max(0, ...schedule.places.map((place) => place.status.taken_ms ?? 0));
          const { spec } = schedule;
          const problem =
            schedule.reason ||
            (repositories.some(({ name, reason }) => reason && name === spec.backup) &&
              `Repository ${spec.backup} is not usable.`);
          return (
            <li key={schedule.uid} className="row roomy">
              {problem ? (
                <Glyph shape="warn" size={16} title="failing" />
              ) : (
                <IconClock size={16} stroke={1.75} className="icon s3" />
              )}
              <span className="grow">
                <b>{schedule.name}</b>{" "}
                <span className="s2">
                  {spec.systems === "*" ? "all systems" : spec.systems.replaceAll(",", ", ")}: {purpose(spec)}
                </span>
                <small className="small s3">
                  {rhythm(spec)}
                  {!spec.replicate && `; keeps ${retention(String(spec.keep))}`}
                </small>
                {problem && <small className="small warn wrapped">{problem}</small>}
              </span>
              {taken > 0 && (
                <span className="s3 small optional">
                  last <Time ms={taken} />
                </span>
              )}
              <More
                look="quiet s"
                questions={[
                  scheduleQuestion(repositories, nodes, schedule),
                  {
                    title: "Delete",
                    about: "Existing snapshots, backups and replicas are kept.",
                    make: () => remove("schedule", schedule.name),
                    danger: true,
                  },
                ]}
              />
            </li>
          );
        })}
      </ul>
      {!schedules.length && <p className="s2">No schedules yet.</p>}
    </section>
  );
}
