//! The import of a virtual machine: defaults that work, the options for the node, and the equivalent `acpctl` command.

import { named, type Resource } from "../../api/resource";
import type { ImportedDisk, ImportOptions, ImportPlan, NetworkChoice } from "../../api/schema";
import { type Choice, free, preferred } from "../../forms/choices";
import { flagSize } from "../../lib/format";
import { word } from "../../lib/spec";

/** Files that only describe a machine. Their disks are other files, which the page cannot upload. */
const DESCRIPTION = /\.(ovf|vmx|conf|xml)$/i;
/** Why a file is refused before anything is uploaded. */
export function fileFault({ name, size }: { name: string; size: number }): string | undefined {
  if (DESCRIPTION.test(name))
    return `${name} does not contain the disks. Export an OVA, or copy all files to a node and run: acpctl system import ${word(name)}`;
  return size ? undefined : `${name} is empty, or it is a folder.`;
}

/** The beginning of a file that is hashed, and the bytes of the hash that are used. */
const [HASHED_BYTES, NAME_BYTES] = [1 << 20, 16];
/** The name of a file's upload. It is the same whenever the same file is chosen, so that an interrupted upload continues. */
export async function uploadName(file: File): Promise<string> {
  const identity = new Blob([JSON.stringify([file.name, file.size, file.lastModified]), file.slice(0, HASHED_BYTES)]);
  const hash = new Uint8Array(await crypto.subtle.digest("SHA-256", await identity.arrayBuffer()), 0, NAME_BYTES);
  return `web-${[...hash].map((byte) => byte.toString(16).padStart(2, "0")).join("")}`;
}

/** The networks that the machine was in, with the MAC addresses of its interfaces in each. */
export const oldNetworks = ({ nics }: ImportPlan): { from: string; count: number; macs: string[] }[] =>
  [...new Set(nics.map((nic) => nic.from))].map((from) => {
    const all = nics.filter((nic) => nic.from === from);
    return { from, count: all.length, macs: all.flatMap((nic) => nic.mac ?? []) };
  });

/** All disks of the machine. A plan names a disk that cannot be read only in its problems, but the user must be able to leave it out. */
export function oldDisks({
  disks,
  problems,
}: ImportPlan): (Pick<ImportedDisk, "id" | "size_bytes"> & { isUnreadable?: boolean })[] {
  const unreadable = problems
    .flatMap((problem) => /^disk (.+?): /.exec(problem)?.[1] ?? [])
    .filter((id) => !disks.some((disk) => disk.id === id));
  return [...disks, ...[...new Set(unreadable)].map((id) => ({ id, isUnreadable: true }))];
}

/** Whether the imported system has a MAC address of the original. */
export const keepsMacs = ({ nics }: ImportPlan, options: ImportOptions): boolean =>
  !options.new_macs && nics.some((nic) => nic.network && nic.mac);

/** Whether an entry of `omitted` says that the node cannot keep the network settings of the guest. */
export const needsGuestfish = (omitted: string): boolean => omitted.includes("guestfish");

/** The system that has the machine's UUID, or one of its MAC addresses. */
export function macOwner({ nics, settings }: ImportPlan, systems: Resource<"system">[]): string | undefined {
  const twin = settings.identity && systems.find((one) => (one.spec.identity ?? one.uid) === settings.identity);
  if (twin) return twin.name;
  const macs = new Set(nics.flatMap((nic) => nic.mac?.toLowerCase() ?? []));
  return macs.size
    ? systems.find((system) => named(system.spec.nics).some((nic) => macs.has(nic.mac?.toLowerCase() ?? "")))?.name
    : undefined;
}

/**
 * Options with which the import works in this cluster. `found`: the plan without options. An old network gets the network with its name.
 * Only the first one gets another network instead, because networks that were separate must not be joined without the user's choice.
 */
export function defaultOptions(
  found: ImportPlan,
  systems: Resource<"system">[],
  pools: Choice[],
  networks: Choice[],
): ImportOptions {
  const namesake = (from: string) =>
    networks.find((one) => !one.disabled && one.value === found.nics.find((nic) => nic.from === from)?.network)?.value;
  const old = oldNetworks(found).map(({ from }): NetworkChoice => ({ from, to: namesake(from) }));
  const usual = preferred(networks, "default") || undefined;
  const isConnected = old.some((one) => one.to);
  return {
    as: free(
      found.name,
      systems.map((one) => one.name),
    ),
    pool: preferred(pools, found.pool) || undefined,
    networks: old.length ? old.map((one, at) => (isConnected || at ? one : { ...one, to: usual })) : [{ to: usual }],
    new_macs: !!macOwner(found, systems),
  };
}

export function importCommand(node: string, fileName: string, options: ImportOptions, start: boolean): string {
  const { as, pool, networks = [], without_disks: without = [], cpus, memory_bytes: memory, firmware, clock } = options;
  const words = [
    `acpctl --node ${word(node)} system import ${word(fileName.replace(/^-/, "./-"))}`,
    options.machine && `--only ${word(options.machine)}`,
    as && `--as ${word(as)}`,
    ...(options.accept ?? []).map((key) => `--accept ${word(key)}`),
    pool && pool !== "default" && `--pool ${word(pool)}`,
    ...networks.map(({ from, to }) => `--network ${word(`${from == null ? "" : `${from}=`}${to ?? "none"}`)}`),
    ...without.map((id) => `--disk ${word(`${id}=none`)}`),
    cpus && `--cpus ${cpus}`,
    memory && `--memory ${flagSize(memory)}`,
    firmware && `--firmware ${firmware}`,
    clock && `--clock ${clock}`,
    options.virtio && "--virtio",
    options.new_macs && "--new-macs",
    options.keep_guest_unchanged && "--keep-guest-unchanged",
    start && `&& acpctl system start ${word(as ?? "NAME")}`,
  ];
  return words.filter(Boolean).join(" ");
}

/** The dialog lists the differences with their check boxes, so one sentence stands for all of them. */
export const inDialog = (problem: string): string =>
  problem.includes("--accept ") ? "accept the listed changes first" : problem;

/** Removes the advice about options of `acpctl` from a problem: the dialog has fields for them. */
export const withoutOptions = (problem: string): string => problem.replace(/; [^;]*\s--[a-z][^;]*$/, "");
