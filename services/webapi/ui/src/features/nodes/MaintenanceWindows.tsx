//! Maintenance windows: the times in which the cluster updates, reboots and rebalances by itself.

import { change, declare, remove } from "../../api/actions";
import { useMembers } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { WindowTask } from "../../api/schema";
import { Head } from "../../components/basics";
import { oneOf } from "../../forms/choices";
import { ask, type Field, FormButton, listOf, More, type Question } from "../../forms/FormDialog";
import { flagTime, span } from "../../lib/format";
import { nextOpening, WEEKDAYS } from "./windows";

const TASKS: WindowTask[] = ["updates", "reboots", "balance"];

/** Adds a window, or edits one. */
const windowQuestion = (nodes: string[], window?: Resource<"window">): Question =>
  ask({
    title: window ? "Edit" : "Add window",
    about:
      "Hosts are updated and rebooted one at a time. A reboot shuts down the pinned systems of the host, and starts them again.",
    fields: {
      ...(window ? {} : { name: { label: "Name", hint: "night" } }),
      at: { label: "Start, in UTC", hint: "02:00", value: window?.spec.at ?? "02:00" },
      hours: { label: "Length in hours", value: String((window?.spec.for_s ?? 14_400) / 3_600) },
      days: {
        label: "Days; none means every day",
        choices: WEEKDAYS,
        many: true,
        value: (window?.spec.days ?? []).join(","),
      },
      tasks: { label: "Tasks", choices: TASKS, many: true, value: (window?.spec.tasks ?? []).join(",") },
      on: {
        label: "Nodes; none means all nodes",
        choices: [...new Set([...nodes, ...(window?.spec.nodes ?? [])])],
        many: true,
        value: (window?.spec.nodes ?? []).join(","),
      },
    } as Record<"name" | "at" | "hours" | "days" | "tasks" | "on", Field>,
    make: ({ name, at, hours, days, tasks, on }) => {
      const seconds = Math.round(Number(hours) * 3_600);
      if (!window && !name) return "Enter a name.";
      if (!/^([01]\d|2[0-3]):[0-5]\d$/.test(at)) return "Enter a start like 02:00.";
      if (!(seconds >= 60 && seconds <= 86_400)) return "Enter a length of at most 24 hours.";
      if (!tasks) return "Select at least one task.";
      return declare(
        "window",
        name,
        {
          at,
          for_s: seconds,
          days: days ? listOf(days).flatMap((day) => oneOf(WEEKDAYS, day) ?? []) : undefined,
          tasks: listOf(tasks).flatMap((task) => oneOf(TASKS, task) ?? []),
          nodes: on ? listOf(on) : undefined,
        },
        window,
      );
    },
  });

function questions(nodes: string[], window: Resource<"window">): Question[] {
  const pause = window.spec.paused
    ? { title: "Resume", about: "The window opens again at its times.", make: () => change(window, { paused: false }) }
    : {
        title: "Pause",
        about: "The window stays closed. A node that has begun its turn finishes it.",
        make: () => change(window, { paused: true }),
      };
  return [
    windowQuestion(nodes, window),
    pause,
    {
      title: "Delete",
      about: "A node that has begun its turn finishes it.",
      make: () => remove("window", window.name),
      danger: true,
    },
  ];
}

function state({ spec }: Resource<"window">): string {
  const wait = nextOpening(spec, Date.now()) - Date.now();
  return spec.paused ? "paused" : wait > 0 ? `opens in ${span(wait)}` : "open now";
}

export function Windows() {
  const { resources: windows, ready } = useResources("window");
  const nodes = useMembers().map((one) => one.name);
  if (!ready) return null;
  return (
    <section className="sec">
      <Head
        title="Maintenance windows"
        beside="updates, reboots, balance"
        more={<FormButton question={windowQuestion(nodes)} look="s" />}
      />
      <ul className="lines">
        {windows.map((window) => {
          const { at, for_s: seconds, days, tasks, nodes: own } = window.spec;
          return (
            <li key={window.uid} className="row" style={{ minHeight: 40 }}>
              <b>{window.name}</b>
              <span className="grow wrapped s2">
                {[
                  `${days?.join(", ") ?? "daily"} at ${at} UTC for ${flagTime(seconds)}`,
                  tasks.join(", ") + (own ? ` on ${own.join(", ")}` : ""),
                  state(window),
                ].join(" · ")}
              </span>
              <More look="quiet s" questions={questions(nodes, window)} />
            </li>
          );
        })}
      </ul>
      {!windows.length && <p className="s2">Without a window, ACP never updates, reboots or rebalances by itself.</p>}
    </section>
  );
}
