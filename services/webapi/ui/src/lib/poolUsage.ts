//! The used space of a pool on one of its nodes.

import type { NodeStatus, Resource } from "../api/resource";

/** From the bottom of a tank to its top. */
export const PARTS = { disks: "disks", snapshots: "snapshots", images: "images", others: "other files" } as const;
export type Part = keyof typeof PARTS;

export interface PoolUsage {
  whole: number;
  free: number;
  /** What is used: the larger part of its bytes and of the files it can have. */
  used: number;
  /** Bytes of each part. */
  bytes: Record<Part, number>;
  promised: number;
}

export function usageOf({ stats }: NodeStatus<"pool">): PoolUsage {
  const {
    capacity_bytes: whole = 0,
    free_bytes: free = 0,
    volumes_bytes: disks = 0,
    snapshots_bytes: snapshots = 0,
    images_bytes: images = 0,
  } = stats;
  const others = Math.max(0, whole - free - disks - snapshots - images);
  const used = whole ? Math.max(1 - free / whole, (stats.used_percent ?? 0) / 100) : 0;
  return { whole, free, used, bytes: { disks, snapshots, images, others }, promised: stats.provisioned_bytes ?? 0 };
}

const FULL = 0.9;
export const isFull = (place: NodeStatus<"pool">): boolean => place.state === "full" || usageOf(place).used > FULL;

/** Whether all its nodes see the same files there. */
export const isShared = ({ spec }: Resource<"pool">): boolean => !!spec.shared || spec.driver === "nfs";
/** The places that count when sizes are added up: of a shared pool one has it all. */
export const counted = (pool: Resource<"pool">): NodeStatus<"pool">[] =>
  isShared(pool) ? pool.places.filter((place) => place.stats.capacity_bytes).slice(0, 1) : pool.places;
