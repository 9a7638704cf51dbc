//! The request that creates a system from the choices of the dialog, and its command.

import type { Action } from "../../api/action";
import * as actions from "../../api/actions";
import { post } from "../../api/request";
import type { ContainerSpec, NewSystem, NicSpec, SystemSpec, VmSpec } from "../../api/schema";
import { chosenIn, FIRMWARES } from "../../forms/choices";
import { usePlan } from "../../forms/usePlan";
import { flagSize, readSize } from "../../lib/format";
import { flagsOf, word } from "../../lib/spec";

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

export interface Choice {
  name: string;
  /** Empty: the only one. */
  node: string;
  image: string;
  /** The disc to install from; the disk is empty then. */
  cd: string;
  /** Who may log in to what an image brings. */
  key: string;
  password: string;
  /** Absent: the default for the image. */
  cpus?: number;
  memory?: number;
  disk: string;
  pool: string;
  network: string;
  floating: boolean;
  firmware: string;
  isWindows?: boolean;
  firewall: string;
  /** Whether its image is a container's: then it has no disk, firmware or lease. */
  isContainer: boolean;
  /** What its programs see beside what its image says. */
  env: Record<string, string>;
}

/** The spec that a new system gets by default. It is unknown for an image that has not been fetched yet. */
export function useDefaults(name: string, image: string, isWindows: boolean): SystemSpec | undefined {
  const spec: SystemSpec = { disks: { root: { image } }, vm: isWindows ? { os: "windows" } : undefined };
  const request = image ? post("/v1/systems", {}, { name, spec, defaults: true }) : undefined;
  return usePlan(request)?.plan?.changes[0]?.after ?? undefined;
}

export function createAction(choice: Choice): Action {
  const { name, node, image, cpus, memory, network, firewall, isContainer, env } = choice;
  const { disk, pool, floating, firmware, key, cd, isWindows } = isContainer
    ? { disk: "", pool: "", floating: false, firmware: "", key: "", cd: "", isWindows: false }
    : choice;
  const bytes = disk ? readSize(disk) : undefined;
  const root = ["root", image && `image=${image}`, bytes && `size=${flagSize(bytes)}`, pool && `pool=${pool}`].filter(
    Boolean,
  );
  const vm: VmSpec = {
    os: isWindows ? "windows" : undefined,
    firmware: chosenIn(FIRMWARES, firmware),
    cd: cd ? [cd] : undefined,
    cloud_init: key ? { keys: [key] } : undefined,
  };
  const container: ContainerSpec | undefined = isContainer && Object.keys(env).length ? { env } : undefined;
  const flags = [
    node && `--on ${word(node)}`,
    cd && `--cd ${word(cd)}`,
    isContainer && "--type container",
    image && root.length === 2 ? `--image ${word(image)}` : `--disk ${root.join(",")}`,
    key && `--key ${word(key)}`,
    choice.password && "--password-file FILE",
    !!cpus && `--cpus ${cpus}`,
    !!memory && `--memory ${flagSize(memory)}`,
    network && firewall ? `--nic ${word(network)},firewall=${word(firewall)}` : `--network ${word(network || "none")}`,
    isWindows && "--os windows",
    firmware && `--firmware ${firmware}`,
    floating && "--floating",
    ...flagsOf({ container } satisfies SystemSpec),
    "--start",
  ];
  const spec: SystemSpec = {
    node: node || undefined,
    type: isContainer ? "container" : undefined,
    cpus,
    memory_bytes: memory,
    disks: { root: { image: image || undefined, size_bytes: bytes, pool: pool || undefined } },
    nics: network ? { [network]: { firewall: firewall || undefined } satisfies NicSpec } : {},
    floating: floating || undefined,
    vm: Object.values(vm).some(Boolean) ? vm : undefined,
    container,
  };
  const command = ["acpctl system create", word(name || "NAME"), ...flags].filter(Boolean).join(" ");
  const body = { name, spec, start: true, defaults: true, password: choice.password || undefined } satisfies NewSystem;
  return {
    ...actions.create("system", name, spec),
    body,
    command,
    label: "Create and start",
    isJob: true,
    hasSecret: !!choice.password,
  };
}
