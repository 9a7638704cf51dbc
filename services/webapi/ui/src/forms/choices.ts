//! Pools, networks and other objects to choose from in forms: defaults have to work.

import { type NodeStatus, placeOn, type Resource } from "../api/resource";
import type { Firmware, Os } from "../api/schema";
import { isFull, usageOf } from "../lib/poolUsage";

export interface Choice {
  value: string;
  label: string;
  disabled?: boolean;
}

const BROKEN = ["failed", "missing", "full"];
const isBroken = (place: NodeStatus): boolean => BROKEN.includes(place.state);

/** Why the object is a bad choice there; `undefined`: it works. */
function fault(resource: Resource, places: NodeStatus[]): string | undefined {
  const working = places.filter((place) => !isBroken(place));
  if (!working.length) return places[0]?.state;
  const pools = resource.kind === "pool" ? (working as NodeStatus<"pool">[]) : [];
  if (pools.length && pools.every(isFull))
    return `${Math.round(Math.min(...pools.map((place) => usageOf(place).used)) * 100)}% full`;
  return undefined;
}

/** Objects of one kind that a node has: first those that work, then full ones, last failed ones, which are disabled. Without a node, any node counts. */
export function offered(resources: Resource[], node?: string): Choice[] {
  const ranked = resources.flatMap((resource) => {
    const places = node ? [placeOn(resource, node)].filter((place) => !!place) : resource.places;
    if (!places.length) return [];
    const why = fault(resource, places);
    const disabled = places.every(isBroken);
    return [
      {
        rank: disabled ? 2 : why ? 1 : 0,
        choice: { value: resource.name, label: why ? `${resource.name} (${why})` : resource.name, disabled },
      },
    ];
  });
  return ranked.sort((a, b) => a.rank - b.rank).map(({ choice }) => choice);
}

/** The default: the wanted one if it works, else the first one that does. */
export function preferred(choices: Choice[], wanted?: string | null): string {
  const working = choices.filter((one) => !one.disabled);
  return (working.find((one) => one.value === wanted) ?? working[0])?.value ?? "";
}

/** `data`, or `data-2` if that is taken. */
export function free(name: string, taken: string[]): string {
  for (let number = 1; ; number += 1) {
    const next = number === 1 ? name : `${name}-${number}`;
    if (!taken.includes(next)) return next;
  }
}

/** The one of these values that a field has, with its type. */
export const oneOf = <const Value extends string>(
  values: readonly Value[],
  text: string | undefined,
): Value | undefined => values.find((one) => one === text);

/** The same for a list of choices. */
export const chosenIn = <Value extends string>(choices: { value: Value }[], text: string): Value | undefined =>
  choices.find((one) => one.value === text)?.value;

export const FIRMWARES: { value: Firmware; label: string }[] = [
  { value: "bios", label: "BIOS" },
  { value: "uefi", label: "UEFI" },
];

export const OPERATING_SYSTEMS: { value: Os; label: string }[] = [
  { value: "linux", label: "Linux or other" },
  { value: "windows", label: "Windows" },
];
