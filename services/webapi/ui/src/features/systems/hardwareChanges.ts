//! Changes of one disk or interface of a system: what can be asked for, and the action that follows.

import { change, moveDisk } from "../../api/actions";
import type { Resource } from "../../api/resource";
import type { Named_NicSpec, NicSpec } from "../../api/schema";
import { type Choice, free } from "../../forms/choices";
import { ask, type Question, YES_NO } from "../../forms/FormDialog";
import { readSize, size } from "../../lib/format";
import { patchFor, readVariables, variableLines } from "../../lib/spec";
import { isOff } from "../../lib/states";
import { notesOf } from "../../lib/tags";

const NO_CHANGES = "No changes yet.";

/** `bytes`: the size of its volume. */
export function diskQuestion(system: Resource<"system">, name: string, bytes: number, pools: Choice[]): Question {
  const disk = system.spec.disks?.[name] ?? {};
  const { mount, pool, volume, reserve = false } = disk;
  const isContainer = system.spec.type === "container";
  const later = isContainer
    ? "Takes effect when the container restarts."
    : isOff(system)
      ? ""
      : "Takes effect at once. Then extend the partition and the file system in the guest.";
  return ask({
    title: "Save",
    about: `A disk can only grow. ${later}${volume && pools.length > 1 ? " Choose another pool to move the disk there with its snapshots." : ""}`,
    fields: {
      room: { label: "Size", value: size(bytes) },
      mount: { label: "Mount path", value: mount, only: () => isContainer && !notesOf(system).tags.stack },
      thick: {
        label: "Reserve all its space",
        value: reserve ? "yes" : "no",
        choices: YES_NO,
        only: () => !isContainer,
      },
      to: { label: "Pool", value: pool, choices: pools, only: () => !!volume && pools.length > 1 },
    },
    make: ({ room, mount: path, to, thick }) => {
      const isToggled = (thick === "yes") !== reserve;
      if (to && to !== pool)
        return room === size(bytes) && !isToggled && (!isContainer || path === mount)
          ? moveDisk(system.name, name, to)
          : "Change either the pool or the other fields.";
      const next = room === size(bytes) ? bytes : readSize(room);
      if (!next) return "Enter a size like 20 GiB.";
      if (next < bytes) return `The disk has ${size(bytes)} already, and cannot shrink.`;
      if (isContainer && !path.startsWith("/")) return "Enter the path in the container, like /var/lib/data.";
      // Only differences are sent, so that changes of others are kept.
      const patch = patchFor(disk, {
        ...(next > bytes && { size_bytes: next }),
        ...(isToggled && { reserve: !reserve }),
        ...(isContainer && { mount: path }),
      });
      if (!Object.keys(patch).length) return NO_CHANGES;
      const made = change(system, { disks: { [name]: patch } });
      return next === bytes ? made : { ...made, label: `Grow by ${size(next - bytes)}` };
    },
  });
}

/** The interface that connects a system to a network. It is called like the network if it can be. */
export function newNic(system: Resource<"system">, network: string, more: NicSpec = {}): Named_NicSpec {
  const name = free(network, Object.keys(system.spec.nics ?? {}));
  const nic: NicSpec = { network: name === network ? undefined : network };
  return { [name]: { ...nic, ...more } };
}

export function nicQuestion(
  system: Resource<"system">,
  name: string,
  networks: Choice[],
  firewalls: string[],
): Question {
  const nic = system.spec.nics?.[name] ?? {};
  const { network = name, address = "", firewall = "", forwards } = nic;
  return ask({
    title: "Save",
    about: isOff(system) ? undefined : "Connections of the guest over this interface may be interrupted.",
    fields: {
      to: { label: "Network", value: network, choices: networks },
      ip: { label: "IPv4 address", value: address, hint: "empty: automatic" },
      wall: { label: "Firewall", value: firewall, choices: [{ value: "", label: "as the network" }, ...firewalls] },
      ports: {
        label: "Port forwarding from the node",
        value: variableLines(forwards),
        hint: "ssh=2222:22",
        lines: true,
      },
    },
    make: ({ to, ip, wall, ports }) => {
      const read = readVariables(ports);
      if (typeof read === "string") return `${read.split(":")[0]}: a line is like ssh=2222:22.`;
      // An address belongs to the subnet of its network.
      const kept = to !== network && ip === address ? undefined : ip || undefined;
      const patch = patchFor(nic, {
        ...(to !== network && { network: to }),
        address: kept,
        firewall: wall || undefined,
        forwards: forwards || Object.keys(read).length ? read : undefined,
      });
      return Object.keys(patch).length ? change(system, { nics: { [name]: patch } }) : NO_CHANGES;
    },
  });
}
