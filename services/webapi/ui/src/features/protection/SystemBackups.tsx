//! Backups of a system: the last days, "Back up now", and the list of them.

import { useQueries } from "@tanstack/react-query";
import * as actions from "../../api/actions";
import { apiQuery } from "../../api/client";
import { useMembers } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import { useResource, useResources } from "../../api/resources";
import { type StoredBackup, toStoredBackup } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { ask, FormButton } from "../../forms/FormDialog";
import { silentNodes } from "../../lib/states";
import { type Copies, copiesOf, DAYS, isOfSystem } from "./backups";

/** A bar for each of the last days; filled: there is a backup. `chosen`: a day, counted from the first. */
export function Days({ days, chosen }: { days: boolean[]; chosen?: number }) {
  const with_ = days.filter(Boolean).length;
  return (
    <span className="days" role="img" aria-label={`Backups on ${with_} of the last ${DAYS} days`}>
      {days.map((has, at) => (
        <i key={at} data-has={has || undefined} data-chosen={at === chosen || undefined} />
      ))}
    </span>
  );
}

/** Asks for the repository only if there are several. */
export function BackUpNow({
  name,
  repositories,
  look = "s",
}: {
  name: string;
  repositories: Resource<"repository">[];
  look?: string;
}) {
  const [first, ...others] = repositories.map((one) => one.name);
  const system = useResource("system", name);
  const silent = silentNodes(useMembers());
  if (!first || (system && silent.has(nodeOf(system)))) return null;
  if (!others.length) return <ActionButton action={actions.backUp(first, name)} look={look} />;
  const question = ask({
    title: "Back up now",
    about:
      "A virtual machine keeps running; a container is paused while its disks are copied. The backup is kept until you delete it.",
    fields: { to: { label: "Repository", choices: [first, ...others], value: first } },
    make: ({ to }) => actions.backUp(to, name),
  });
  return <FormButton question={question} look={look} />;
}

/** The backups of a system in each repository; `undefined`: not read yet. */
export function useCopies(): Copies[] | undefined {
  const { resources: backups, ready } = useResources("backup");
  return ready ? backups.filter(isOfSystem).map((backup) => copiesOf(backup)) : undefined;
}

/** A complete backup, as its repository lists it. */
export type Backup = StoredBackup & { repository: string };

/** The backups of a system in these repositories, the newest first. */
export function useBackups(copies: Copies[]): { all: Backup[]; isPending: boolean; error: unknown; retry: () => void } {
  const answers = useQueries({
    queries: copies.map(({ repository, system, from, count, taken }) => {
      const { queryKey, queryFn } = apiQuery("/v1/backups/{repository}/{system}", {
        repository,
        system,
        limit: 1000,
        from,
      });
      return {
        queryKey: [...queryKey, count, taken],
        queryFn: async () => (await queryFn()).items.map((one): Backup => ({ ...toStoredBackup(one), repository })),
        refetchInterval: 30_000,
      };
    }),
  });
  return {
    // Sequence numbers need no clock, but can be compared only within a repository.
    all: answers
      .flatMap((one) => one.data ?? [])
      .sort(
        (a, b) =>
          (copies.length === 1 && (b.state.sequence ?? 0) - (a.state.sequence ?? 0)) ||
          b.state.taken_ms - a.state.taken_ms,
      ),
    isPending: answers.some((one) => one.isPending),
    error: answers.find((one) => one.error && !one.data)?.error,
    retry: () => answers.forEach((one) => void one.refetch()),
  };
}
