//! Objects of the API for tests, with only the fields that a test needs.

import { type Resource, toResource } from "./resource";
import type { Object as ApiObject, Kind, Slot, Spec } from "./schema";

export type Sample<T> = T extends object ? { [F in keyof T]?: Sample<T[F]> } : T;

export const sample = <T>(fields: Sample<T>) => fields as T;

export const sampleResource = <K extends Kind>(
  raw: { kind: K; name?: string; uid?: string; version?: number; spec?: Sample<Spec<K>>; slots?: Partial<Slot>[] },
  now?: number,
): Resource<K> => toResource(sample<ApiObject>(raw), now);
