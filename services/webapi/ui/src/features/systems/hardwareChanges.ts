//! Changes of one disk or interface of a system: what can be asked for, and the action that follows.

import type { Action } from "../../api/action";
import { change, moveDisk } from "../../api/actions";
import type { Json, Resource } from "../../api/shapes";
import { type Choice, free } from "../../forms/choices";
import { ask, type Question, YES_NO } from "../../forms/FormDialog";
import { readSize, size } from "../../lib/format";
import { patchBack, readVariables, variableLines } from "../../lib/spec";
import { isOff } from "../../lib/states";

/** Sends only what differs, so that changes of others are kept. */
function patched(system: Resource, kind: "disks" | "nics", name: string, next: Json): Action | string {
  const before = system.spec[kind][name];
  const patch = patchBack({ ...before, ...next }, before);
  return Object.keys(patch).length ? change(system, { [kind]: { [name]: patch } }) : "No changes yet.";
}

/** `bytes`: the size of its volume. */
export function diskQuestion(system: Resource, name: string, bytes: number, pools: Choice[]): Question {
  const { mount, pool, volume, reserve = false } = system.spec.disks[name];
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
      mount: { label: "Mount path", value: mount, only: () => isContainer },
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
      const made = patched(system, "disks", name, {
        ...(next > bytes && { size_bytes: next }),
        ...(isToggled && { reserve: !reserve }),
        ...(isContainer && { mount: path }),
      });
      return typeof made === "string" || next === bytes ? made : { ...made, label: `Grow by ${size(next - bytes)}` };
    },
  });
}

/** The interface that connects a system to a network. It is called like the network if it can be. */
export function newNic(system: Resource, network: string, more: Json = {}): Json {
  const name = free(network, Object.keys(system.spec.nics ?? {}));
  return { [name]: { network: name === network ? undefined : network, ...more } };
}

export function nicQuestion(system: Resource, name: string, networks: Choice[], firewalls: string[]): Question {
  const { network = name, address = "", firewall = "", forwards } = system.spec.nics[name];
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
      return patched(system, "nics", name, {
        ...(to !== network && { network: to }),
        address: kept,
        firewall: wall || undefined,
        forwards: forwards || Object.keys(read).length ? read : undefined,
      });
    },
  });
}
