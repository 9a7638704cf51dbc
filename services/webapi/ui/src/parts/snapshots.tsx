//! Snapshots of a system, and what can be made from them.

import { IconCamera } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import * as actions from "../actions";
import { useOthers } from "../api/live";
import type { Thing } from "../api/shapes";
import { isOff } from "../states";
import { span } from "../words";
import { ask, AskButton, More, YES_NO, type Question } from "./ask";
import { Head, Time } from "./bits";

/** Suggests a name, like `before-21-dec`. */
export const nextName = (): string => `before-${new Date().toLocaleDateString("en-GB", { day: "numeric", month: "short" }).toLowerCase().replace(/\W+/g, "-")}`;

const taking = (system: Thing, taken: string[]): Question =>
  ask({
    title: "Take snapshot",
    about: "Keeps the current contents of the disks, also while the guest runs. A snapshot uses space only for data that changes afterwards.",
    fields: { as: { label: "Name", value: nextName() }, days: { label: "Delete after, in days", hint: "empty: never" }, memory: { label: "Include the memory, so that the guest can continue from here", value: "no", choices: YES_NO, only: () => !isOff(system) } },
    make: ({ as, days, memory }) => (!as ? "Enter a name." : taken.includes(as) ? `Snapshot ${as} exists already.` : days && !/^[1-9]\d*$/.test(days) ? "Enter a number of days, like 7." : actions.snapshot(system.name, as, Number(days) || undefined, memory === "yes" && !isOff(system))),
  });

/** Copies of the disks as they are now, or as of a snapshot. */
export const copies = (name: string, from?: string): Question[] => [
  ask({
    title: "Clone",
    about: `Creates a system like ${name}, with the disks ${from ? `as of snapshot ${from}` : "as they are now"}. It is ready at once, and either system can be deleted later.`,
    fields: { to: { label: "Name of the clone", value: `${name}-2` } },
    make: ({ to }) => (to && to !== name ? actions.clone(name, to, from) : "Enter another name."),
  }),
  ask({
    title: "Create image",
    about: "Creates an image of the boot disk, from which new systems can be created.",
    fields: { image: { label: "Name of the image", value: `${name}-image` } },
    make: ({ image }) => (image ? actions.publish(name, image, from) : "Enter a name."),
  }),
];

export interface Snapshot {
  uid: string;
  name: string;
  taken: number;
  /** When it is deleted by itself. */
  until?: number;
  bytes: number;
  /** `memory`: the guest continues from that moment. */
  consistency: string;
  /** Why it cannot be used. */
  reason: string;
}

/** The snapshots of a system, the newest first; `undefined`: not read yet. */
export function useSnapshots(system: string): Snapshot[] | undefined {
  const all = useOthers("snapshot");
  return all
    ?.flatMap(({ uid, places: [place] }) => {
      if (place?.status.system !== system) return [];
      const { snapshot: name, taken_ms: taken, until_ms: until, allocated_bytes: bytes, consistency, reason } = place.status;
      return [{ uid, name, taken, until, bytes, consistency, reason: reason ?? "" }];
    })
    .sort((a, b) => b.taken - a.taken);
}

export const TakeSnapshot = ({ system, taken }: { system: Thing; taken: Snapshot[] }) => <AskButton question={taking(system, taken.map((one) => one.name))} look="s" />;

export const deletion = (system: string, name: string): Question => ({ title: "Delete", about: `${system} cannot be reverted to ${name} any more.`, make: () => actions.deleteSnapshot(system, name), danger: true });

export function Snapshots({ system }: { system: Thing }) {
  const own = useSnapshots(system.name);
  if (!own || system.spec.type === "container") return null;
  return (
    <section className="sec">
      <Head title="Snapshots" beside={own.length ? "" : "none yet"} more={<TakeSnapshot system={system} taken={own} />} />
      <ul>
        {own.slice(0, LISTED).map(({ uid, name, taken, until, consistency, reason }) => {
          const back: Question = {
            title: "Revert",
            about: (
              <>
                Undoes all changes to the disks since the snapshot {name} was taken {span(Date.now() - taken)} ago{consistency === "memory" ? ", and continues the guest from that moment" : ""}. {isOff(system) ? "" : `${system.name} is stopped first and started again afterwards. `}The
                current state is kept for a week, as the snapshot before-revert.
              </>
            ),
            make: () => actions.revert(system.name, name, !isOff(system)),
            danger: true,
          };
          return (
            <li key={uid} className="row part">
              <IconCamera size={16} stroke={1.75} className="icon s3" />
              <Link to="/systems/$name/snapshots" params={{ name: system.name }} search={{ show: name }} className="ell" title={name}>
                <b>{name}</b>
              </Link>
              <span className={reason ? "warn ell grow" : "s2 taken"} title={reason || undefined}>
                {reason || <Time ms={taken} />}
              </span>
              {until && <span className="s3 small taken">{span(until - Date.now())} left</span>}
              <AskButton question={back} look="quiet s end" />
              <More look="quiet s" questions={[...copies(system.name, name), deletion(system.name, name)]} />
            </li>
          );
        })}
      </ul>
      {own.length > 0 && (
        <Link to="/systems/$name/snapshots" params={{ name: system.name }} className="s2 small">
          {own.length > LISTED ? `All ${own.length} snapshots` : "Compare and revert"}
        </Link>
      )}
    </section>
  );
}
/** Snapshots that the page of a system lists. */
const LISTED = 5;
