//! The order of the rows of the list of systems, and lists that keep still under the pointer.

import { named, nodeOf, type Resource } from "../api/resource";
import { systemStyle } from "./states";
import { tagWords } from "./tags";

export interface Group {
  group: string;
  /** Systems of the group without the filter. */
  all: number;
  shown: Resource<"system">[];
}
export type Grouping = "node" | "tag" | "flat";
/** The group of systems without tags. No tag has this name, since tags contain no spaces. */
export const UNTAGGED = "No tags";
/**
 * `isGone`: it is not in the list any more, and keeps its place until the pointer has left. `tag`: the row's group, since a system is listed under
 * each of its tags.
 */
export type Row = Group | { system: Resource<"system">; tag?: string; isGone?: boolean };
export const rowKey = (row: Row): string =>
  "group" in row ? `group ${row.group}` : row.tag ? `${row.system.uid} ${row.tag}` : row.system.uid;

export const addressOf = (system: Resource<"system">): string | undefined =>
  named(system.spec.nics).find((nic) => nic.address && nic.address !== "none")?.address ?? system.stats.addresses?.[0];
const inOrder = (address = ""): string => address.replace(/\d+/g, (digits) => digits.padStart(3, "0"));
const cpuOf = ({ state, spec, stats }: Resource<"system">): number =>
  state === "running" ? (stats.cpu_percent ?? 0) / (spec.cpus || 1) : -1;

/** What a column is sorted by. Numbers begin with the largest. */
const COLUMNS: Record<string, (system: Resource<"system">) => string | number> = {
  name: () => "",
  state: (system) => systemStyle(system).word,
  // Systems without tags come last.
  tags: (system) => tagWords(system).join() || "~",
  node: nodeOf,
  cpu: cpuOf,
  memory: ({ spec }) => spec.memory_bytes ?? 0,
  address: (system) => inOrder(addressOf(system)),
};
const beginsLargest = (column: string): boolean => column === "cpu" || column === "memory";

/** `cpu`: ascending, `-cpu`: descending. Systems come by name, and stay so where they are equal. */
export function sortedBy(systems: Resource<"system">[], sort: string | undefined): Resource<"system">[] {
  const column = sort?.replace("-", "") ?? "";
  const read = COLUMNS[column];
  if (!read) return systems;
  const isDown = sort!.startsWith("-");
  if (column === "name") return isDown ? systems.toReversed() : systems;
  const keyed = systems.map((system): [string | number, Resource<"system">] => [read(system), system]);
  return keyed.sort(([a], [b]) => (a === b ? 0 : a < b === isDown ? 1 : -1)).map(([, system]) => system);
}

/** The order after a click on a column: its usual direction, the other one, then by name again. */
export function nextSort(sort: string | undefined, column: string): string | undefined {
  const [first, then] = beginsLargest(column) ? [`-${column}`, column] : [column, `-${column}`];
  return sort === first ? then : sort === then ? undefined : first;
}

function byTag(systems: Resource<"system">[]): Map<string, Resource<"system">[]> {
  const groups = new Map<string, Resource<"system">[]>();
  for (const system of systems) {
    const tags = tagWords(system);
    for (const tag of tags.length ? tags : [UNTAGGED]) {
      if (!groups.has(tag)) groups.set(tag, []);
      groups.get(tag)!.push(system);
    }
  }
  return groups;
}

export function rowsOf(
  shown: Resource<"system">[],
  all: Resource<"system">[],
  grouping: Grouping,
  sort?: string,
): Row[] {
  const toRows = (systems: Resource<"system">[], tag?: string): Row[] =>
    sortedBy(systems, sort).map((system) => ({ system, tag }));
  if (grouping === "flat") return toRows(shown);
  const grouped = (systems: Resource<"system">[]) =>
    grouping === "tag" ? byTag(systems) : Map.groupBy(systems, nodeOf);
  const totals = grouped(all);
  const groups = [...grouped(shown)].sort(
    ([a], [b]) => Number(a === UNTAGGED) - Number(b === UNTAGGED) || a.localeCompare(b, "en", { numeric: true }),
  );
  return groups.flatMap(([group, systems]) => [
    { group, all: totals.get(group)!.length, shown: systems },
    ...toRows(systems, grouping === "tag" ? group : undefined),
  ]);
}

/** The items of `before` at their places, as they are now. What is not in the list any more is marked, and what is new waits. */
export function keepPlaces<Item extends object>(
  before: Item[],
  now: Item[],
  keyOf: (item: Item) => string,
): (Item & { isGone?: boolean })[] {
  const known = new Map(now.map((item) => [keyOf(item), item]));
  return before.map((item) => known.get(keyOf(item)) ?? { ...item, isGone: true });
}
