//! What systems can be filtered by. Fields are called as the flags of `acpctl` are.

import { named, nodeOf, type Resource, statusOf } from "../api/resource";
import type { Condition, Fields } from "./filter";
import { systemStyle } from "./states";
import { notesOf, tagWords } from "./tags";

export const FIELDS = [
  "name",
  "state",
  "type",
  "pending",
  "node",
  "memory",
  "cpus",
  "cpu",
  "image",
  "pool",
  "network",
  "firewall",
  "address",
  "autostart",
  "floating",
  "tag",
  "description",
];

/** The fields that these conditions can use: if one has another field, the tags of all systems as well. */
export function fieldNames(systems: Resource<"system">[], conditions: Condition[]): string[] {
  if (conditions.every(({ field }) => !field || FIELDS.includes(field))) return FIELDS;
  return [
    ...FIELDS,
    ...new Set(systems.flatMap((system) => Object.keys(notesOf(system).tags).flatMap((name) => [name, `tag.${name}`]))),
  ];
}

const known = new WeakMap<Resource<"system">, { word: string; fields: Fields }>();

/** The fields of a system. Most systems are the same as at the last look, and so are their fields. */
export function fieldsOf(system: Resource<"system">, silent: ReadonlySet<string>): Fields {
  const word = systemStyle(system, silent).word.toLowerCase();
  const before = known.get(system);
  if (before?.word === word) return before.fields;
  const fields = read(system, word);
  known.set(system, { word, fields });
  return fields;
}

function read(system: Resource<"system">, word: string): Fields {
  const { spec, stats } = system;
  const { tags, description } = notesOf(system);
  const values = Object.entries(tags).flatMap(([name, value]) => [
    [`tag.${name}`, value],
    ...(FIELDS.includes(name) ? [] : [[name, value]]),
  ]);
  const all = <Field extends string, Part extends { [F in Field]?: string | null }>(
    parts: Record<string, Part> | undefined,
    field: Field & keyof Part,
  ): string[] => [...new Set(named(parts).flatMap((one): string | [] => one[field] || []))];
  // Parts are looked through only if somebody asks for them: there may be 20,000 systems.
  return {
    ...Object.fromEntries(values),
    // A tag is found by its name, and as it is shown.
    tag: [...new Set([...Object.keys(tags), ...tagWords(system)])],
    name: system.name,
    type: spec.type ?? "vm",
    description: description || undefined,
    state: word === system.state ? word : [word, system.state],
    node: nodeOf(system),
    memory: spec.memory_bytes,
    cpus: spec.cpus,
    cpu: stats.cpu_percent,
    get image() {
      return all(spec.disks, "image");
    },
    get pool() {
      return all(spec.disks, "pool");
    },
    get network() {
      return all(spec.nics, "network");
    },
    get firewall() {
      return all(spec.nics, "firewall");
    },
    get address() {
      return all(spec.nics, "address");
    },
    pending: !!statusOf(system).pending?.length,
    autostart: !!spec.autostart,
    floating: !!spec.floating,
  };
}
