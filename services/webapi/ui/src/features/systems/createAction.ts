//! The request that creates a system from the fields of “New VM”, and its command.

import type { Action } from "../../api/action";
import { post } from "../../api/request";
import type { NewSystem, SystemSpec } from "../../api/schema";
import { flagSize } from "../../lib/format";
import { fieldsIn, flagsOf, merged, word } from "../../lib/spec";

/** `web-4` after `web-3`, `demo-2` after `demo`; `first` if there is none. */
export function nextName(systems: { name: string }[]): string {
  const taken = new Set(systems.map((one) => one.name));
  const last = [...systems].reverse().find((one) => /\d+$/.test(one.name))?.name;
  if (!last) return systems.length ? `${systems.at(-1)!.name.slice(0, 60)}-2` : "first";
  const digits = /\d+$/.exec(last)![0];
  for (let number = Number(digits) + 1; ; number += 1) {
    const name = last.slice(0, -digits.length) + String(number).padStart(digits.length, "0");
    if (!taken.has(name)) return name;
  }
}

export type Machine = Partial<{
  name: string;
  project: string;
  count: number;
  cpus: number;
  memory: number;
  disk: number;
  network: string;
  node: string;
  os: string;
  password: string;
  key: string;
  autostart: boolean;
  start: boolean;
  more: SystemSpec;
}>;

/** An image for the disk, or one for the CD drive. With neither, the disk is empty. */
export interface Source {
  image?: string;
  cd?: string;
}

/** The values of the fields Network and Node that name no object. */
export const [NO_NETWORK, ANY_NODE] = ["none", "automatic"];

/** The names that the server gives to equal systems. */
export const namesOf = (name: string, count = 1): string[] =>
  count > 1 ? Array.from({ length: count }, (_, at) => name.replace(/(\..*)?$/, `-${at + 1}$1`)) : [name];

export function createAction({ image, cd }: Source, machine: Machine & { name: string }): Action {
  const {
    name,
    count,
    cpus,
    memory,
    disk,
    network = NO_NETWORK,
    node,
    os,
    password,
    key,
    autostart,
    start = true,
    more = {},
  } = machine;
  const vm = { os: os === "Windows" ? ("windows" as const) : undefined, cd: cd ? [cd] : undefined };
  const plain: SystemSpec = { node: node === ANY_NODE ? undefined : node, cpus, memory_bytes: memory, autostart };
  const parts: SystemSpec = {
    disks: { root: { image, size_bytes: disk } },
    nics: network === NO_NETWORK ? {} : { [network]: {} },
    vm: { ...vm, cloud_init: key?.trim() ? { keys: [key.trim()] } : undefined },
  };
  // A container must not have the section `vm`, even an empty one.
  if (!Object.values(parts.vm ?? {}).some(Boolean)) parts.vm = undefined;
  const spec = fieldsIn(merged({ ...plain, ...parts }, more)) as SystemSpec;
  const { cloud_init: cloud, ...others } = more.vm ?? {};
  const words = [
    `acpctl system create ${word(name)}`,
    count && `--count ${count}`,
    image ? `--image ${word(image)}` : cd && `--cd ${word(cd)}`,
    disk && `--size ${flagSize(disk)}`,
    vm.os && "--os windows",
    key && `--key ${word(key.trim())}`,
    password && "--password-file FILE",
    cloud?.user_data && "--user-data FILE",
    `--network ${word(network)}`,
    ...flagsOf({ ...plain, ...more, vm: others, container: more.container && { ...more.container, env: undefined } }),
    start && "--start",
  ];
  const body = { name, spec, start, defaults: true, password, count } satisfies NewSystem;
  return {
    ...post("/v1/systems", {}, body),
    scope: "write",
    command: words.filter(Boolean).join(" "),
    label: start ? "Create and start" : "Create only",
    isJob: true,
    hasSecret: !!(password || cloud || more.container?.env),
  };
}
