//! How the measured memory of a system is shown.
//!
//! The measurement is the memory on the host. For a container, that is what its programs use. For a virtual machine, it includes QEMU and
//! every page that the guest has ever touched, so it says nothing about free memory in the guest, and is never shown as a share of it.

import type { Resource } from "../api/resource";
import { size, sizeOf } from "./format";

/** The share of its memory that a system uses; `undefined` if that is not known. */
export const memoryShare = ({ spec, stats }: Resource<"system">): number | undefined =>
  spec.type === "container" ? (stats.memory_bytes ?? 0) / spec.memory_bytes : undefined;

/** Title, axis and labels of the memory chart. */
export function memoryChart({ spec }: Resource<"system">, values: (number | null)[] = []) {
  const own: number = spec.memory_bytes;
  if (spec.type === "container")
    return { title: "Memory", top: own, say: (value: number) => sizeOf(value, own), sayAxis: size };
  // The axis ends at a multiple of half the guest's memory, above all values.
  const top = (Math.floor(Math.max(own, ...values.map((one) => one ?? 0)) / (own / 2)) + 1) * (own / 2);
  return { title: "Host memory", top, level: own, say: (value: number) => `${size(value)} with QEMU`, sayAxis: size };
}

/** The memory of a node's host; `undefined` until it has been measured. `used`: from 0 to 1. */
export function hostMemory(node: Resource<"node"> | undefined) {
  const whole = node?.places.find((place) => place.status.memory_bytes)?.status.memory_bytes;
  const free = node?.stats.memory_available_bytes;
  return whole && free !== undefined ? { whole, free, used: 1 - free / whole } : undefined;
}
