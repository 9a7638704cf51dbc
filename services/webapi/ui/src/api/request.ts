//! Builds requests from the paths of the OpenAPI document, without sending them.

import { createFinalURL, createQuerySerializer, defaultPathSerializer } from "openapi-fetch";
import type { Method } from "./connection";
import type { Plan, paths } from "./schema";

type Verb = Lowercase<Method>;
export type PathWith<V extends Verb> = {
  [P in keyof paths]: paths[P] extends Record<V, object> ? P : never;
}[keyof paths];

type OrNone<T> = [T] extends [undefined] ? unknown : NonNullable<T>;
type JsonOf<T> = T extends { content: { "application/json": infer Json } } ? Json : never;

export type QueryOf<Operation> = Operation extends { parameters: { query?: infer Query } } ? OrNone<Query> : never;
export type BodyOf<Operation> = Operation extends { requestBody?: infer Body } ? JsonOf<Body> : never;
/** The successful response without `?plan=true`. */
export type ReplyOf<Operation> = Operation extends { responses: infer All }
  ? Exclude<JsonOf<All[keyof All]>, Plan>
  : never;

/** The plan of an operation, with the type of its details. */
export type PlanOf<Operation> = Operation extends { responses: infer All }
  ? Extract<JsonOf<All[keyof All]>, Plan>
  : never;

/** The parameters of path and query in one object. */
export type Params<P extends keyof paths, V extends Verb> = paths[P][V] extends { parameters: { path?: infer Path } }
  ? OrNone<Path> & QueryOf<paths[P][V]>
  : never;
export type Reply<P extends keyof paths, V extends Verb> = ReplyOf<paths[P][V]>;

type KnownFields<T, Shape> = T extends readonly (infer Item)[]
  ? readonly KnownFields<Item, Shape extends readonly (infer Known)[] ? Known : never>[]
  : T extends object
    ? { [F in keyof T]: F extends keyof Shape ? KnownFields<T[F], NonNullable<Shape[F]>> : never }
    : T;
/**
 * Refuses fields that `Shape` lacks, at any depth. The compiler itself only does that for object literals, so a field
 * that the API has renamed would go unnoticed in a variable or a spread.
 */
export type Exact<T, Shape> = T & NoInfer<KnownFields<T, Shape>>;

export interface ApiRequest<T = unknown> {
  method: Method;
  path: string;
  body?: unknown;
  /** Never set: it carries the type of the response. */
  reply?: T;
}

export function splitParams(path: string, params: unknown) {
  const all = Object.entries(params ?? {});
  const pick = (isInPath: boolean) =>
    Object.fromEntries(all.filter(([name]) => path.includes(`{${name}}`) === isInPath));
  return { path: pick(true), query: pick(false) };
}

const SERIALIZERS = { baseUrl: "", querySerializer: createQuerySerializer(), pathSerializer: defaultPathSerializer };
/** Fills in a path without checking its parameters. */
export const fill = (path: string, params: unknown): string =>
  createFinalURL(path, { ...SERIALIZERS, params: splitParams(path, params) });

export const withQuery = (path: string, query: string): string => `${path}${path.includes("?") ? "&" : "?"}${query}`;

export const url = <P extends PathWith<"get">>(path: P, params: Params<P, "get">): string => fill(path, params);

export const post = <P extends PathWith<"post">, Body extends BodyOf<paths[P]["post"]>>(
  path: P,
  params: Params<P, "post">,
  body?: Exact<Body, BodyOf<paths[P]["post"]>>,
): ApiRequest<Reply<P, "post">> => ({ method: "POST", path: fill(path, params), body });

/** Builds the request for the plan of a `POST`. */
export const planPost = <P extends PathWith<"post">, Body extends BodyOf<paths[P]["post"]>>(
  path: P,
  params: Params<P, "post">,
  body?: Exact<Body, BodyOf<paths[P]["post"]>>,
): ApiRequest<PlanOf<paths[P]["post"]>> => ({
  method: "POST",
  path: fill(path, { ...(params as object), plan: true }),
  body,
});

export const request = <M extends "PATCH" | "DELETE", P extends PathWith<Lowercase<M>>>(
  method: M,
  path: P,
  params: Params<P, Lowercase<M>>,
): ApiRequest => ({ method, path: fill(path, params) });

/** Tells the response of one operation from that of others by one of its fields. */
export const hasField = <T>(reply: unknown, field: keyof T): reply is T =>
  typeof reply === "object" && reply !== null && field in reply;
