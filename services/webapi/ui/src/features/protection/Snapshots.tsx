//! Snapshots of a system, and what can be made from them.

import { IconCamera } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { may } from "../../api/action";
import * as actions from "../../api/actions";
import { useConnection } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { copyName, fullName, shortName } from "../../api/rights";
import type { Consistency } from "../../api/schema";
import { Time } from "../../components/basics";
import { RollbackEffects } from "../../components/Effect";
import { ask, FormButton, type Question, YES_NO } from "../../forms/FormDialog";
import { hasVolumes, isOff } from "../../lib/states";

/** Suggests a name, like `before-21-dec`. */
export const nextName = (): string =>
  `before-${new Date().toLocaleDateString("en-GB", { day: "numeric", month: "short" }).toLowerCase().replace(/\W+/g, "-")}`;

/** How a snapshot affects the system. */
export const snapshotAbout = ({ spec }: Resource<"system">): string =>
  spec.type === "container"
    ? "A snapshot copies the disks of the container, without its image. The container is paused meanwhile; on ext4, this takes as long as copying the data."
    : "A snapshot keeps the current contents of the disks, also while the guest runs. It uses space only for data that changes afterwards.";

const taking = (system: Resource<"system">, taken: string[]): Question =>
  ask({
    title: "Take snapshot",
    about: snapshotAbout(system),
    fields: {
      as: { label: "Name", value: nextName() },
      days: { label: "Delete after, in days", hint: "empty: never" },
      memory: {
        label: "Include the memory, so that the guest can continue from here",
        value: "no",
        choices: YES_NO,
        only: () => !isOff(system) && system.spec.type !== "container",
      },
    },
    make: ({ as, days, memory }) =>
      !as
        ? "Enter a name."
        : taken.includes(as)
          ? `Snapshot ${as} exists already.`
          : days && !/^[1-9]\d*$/.test(days)
            ? "Enter a number of days, like 7."
            : actions.snapshot(system.name, as, Number(days) || undefined, memory === "yes" && !isOff(system)),
  });

/** Copies of the disks as they are now, or as of a snapshot. A clone needs a snapshot, which a container without disks cannot have. */
export function copies(system: Resource<"system">, from?: string): Question[] {
  const { name } = system;
  const isContainer = system.spec.type === "container";
  const effect = !isContainer
    ? "It is ready at once"
    : from
      ? "The disks are copied"
      : `${name} is paused while its disks are copied`;
  const clone = ask({
    title: "Clone",
    about: `Creates a system like ${name}, with the disks ${from ? `as of snapshot ${from}` : "as they are now"}. ${effect}, and either system can be deleted later.`,
    fields: { to: { label: "Name of the clone", value: shortName(copyName(name, "-2")) } },
    make: ({ to }) => (to && to !== name ? actions.clone(name, to, from) : "Enter another name."),
  });
  const image = ask({
    title: "Create image",
    about: "Creates an image of the boot disk, from which new systems can be created.",
    fields: { image: { label: "Name of the image", value: shortName(copyName(name, "-image")) } },
    make: ({ image }) => (image ? actions.publish(name, fullName(image), from) : "Enter a name."),
  });
  return !isContainer ? [clone, image] : hasVolumes(system) ? [clone] : [];
}

export interface Snapshot {
  uid: string;
  name: string;
  taken: number;
  /** When it is deleted by itself. */
  until?: number | null;
  bytes: number;
  /** `memory`: the guest continues from that moment. */
  consistency: Consistency;
  /** The uid of the schedule that took it. */
  schedule?: string | null;
  /** Why it cannot be used. */
  reason: string;
}

/** The snapshots of a system, the newest first; `undefined`: not read yet. */
export function useSnapshots(system: string): Snapshot[] | undefined {
  const { resources: all, ready } = useResources("snapshot");
  if (!ready) return undefined;
  return all
    .flatMap(({ uid, places: [place] }) => {
      if (place?.status.system !== system) return [];
      const {
        snapshot: name,
        taken_ms: taken,
        until_ms: until,
        allocated_bytes: bytes,
        consistency = "crash",
        schedule,
        reason,
      } = place.status;
      return [{ uid, name, taken, until, bytes, consistency, schedule, reason: reason ?? "" }];
    })
    .sort((a, b) => b.taken - a.taken);
}

/** `isShort`: it stands among the main actions of a system; `not`: why it is disabled there. */
export function TakeSnapshot({
  system,
  isShort,
  not,
}: {
  system: Resource<"system">;
  isShort?: boolean;
  not?: string;
}) {
  const question = taking(system, useSnapshots(system.name)?.map((one) => one.name) ?? []);
  if (!may(useConnection().identity?.scope, "operate")) return null;
  if (!isShort) return <FormButton question={question} look="s" />;
  const label = (
    <>
      <IconCamera size={15} stroke={1.75} className="icon optional" /> Snapshot
    </>
  );
  return not ? (
    <button type="button" className="btn" disabled title={not}>
      {label}
    </button>
  ) : (
    <FormButton question={question}>{label}</FormButton>
  );
}

export const deletion = (system: string, name: string): Question => ({
  title: "Delete",
  about: `${system} cannot be reverted to ${name} any more.`,
  make: () => actions.deleteSnapshot(system, name),
  danger: true,
});

/** Snapshots that the page of a system lists. */
const LISTED = 3;

export function NewestSnapshots({ system, all }: { system: Resource<"system">; all: Snapshot[] }) {
  return (
    <ul>
      {all.slice(0, LISTED).map(({ uid, name, taken, consistency, reason }) => {
        const revert = actions.revert(system.name, name, !isOff(system));
        const back: Question = {
          title: "Revert",
          about: (
            <>
              <p>
                Reverts {system.name} to the snapshot <b>{name}</b>.
              </p>
              <RollbackEffects system={system} action={revert} taken={taken} hasMemory={consistency === "memory"} />
            </>
          ),
          make: () => revert,
          danger: true,
        };
        return (
          <li key={uid} className="row part">
            <Link
              to="/systems/$name/snapshots"
              params={{ name: system.name }}
              search={{ show: name }}
              className="ell"
              title={name}
            >
              {name}
            </Link>
            <span className={reason ? "warn small ell grow" : "s3 small taken"} title={reason || undefined}>
              {reason || <Time ms={taken} />}
            </span>
            <FormButton question={back} look="quiet s end" />
          </li>
        );
      })}
      {all.length > LISTED && (
        <li className="row part">
          <Link to="/systems/$name/snapshots" params={{ name: system.name }} className="s3 small">
            and {all.length - LISTED} more
          </Link>
        </li>
      )}
    </ul>
  );
}
