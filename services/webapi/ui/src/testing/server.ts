//! A server for component tests. It replaces the connection and nothing else.

import { vi } from "vitest";
import { type ApiResponse, connection, type Method } from "../api/connection";
import { ApiError, type PartialErrorBody } from "../api/problem";
import type { RawObject } from "../api/resource";
import type { Kind, Plan, Principal, Scope } from "../api/schema";

export interface Call {
  method: Method;
  /** Without its query. */
  path: string;
  query: Record<string, string>;
  body: unknown;
}
type Handler = (call: Call) => unknown;
type Take = (event: string, data: unknown) => void;

export const EMPTY_PLAN: Plan = { changes: [], effects: [], obstacles: [], warnings: [], unchecked: [] };

export const refusal = (detail: string, more: Partial<PartialErrorBody> = {}) =>
  new ApiError({ status: 400, title: "The request is wrong", detail, ...more });

export class FakeServer {
  /** All requests except those that read or ask for a plan. */
  readonly changes: Call[] = [];
  /** Each returns the body of a response, or throws a refusal. */
  plan: Handler = () => EMPTY_PLAN;
  change: Handler = () => ({});
  /** By their paths. All other paths never respond, except the lists of objects. */
  readonly reads: Record<string, Handler> = {};

  readonly #objects = new Map<string, RawObject>();
  readonly #watches = new Map<string, Take>();
  #version = 0;

  constructor(scope: Scope) {
    connection.state = "open";
    connection.identity = { name: "tester", scope } as Principal;
    vi.spyOn(connection, "call").mockImplementation(
      (method, target, body) => this.#respond(method, target, body) as never,
    );
    vi.spyOn(connection, "watch").mockImplementation((target, take, begin) => {
      const path = target.split("?")[0]!;
      this.#watches.set(path, take as Take);
      begin();
      if (path === "/v1/watch") for (const object of this.#objects.values()) this.emit(path, "put", object);
      if (path === "/v1/watch") this.emit(path, "synced", {});
      return () => this.#watches.delete(path);
    });
  }

  /** Creates or replaces an object. `status`: by node. */
  put(kind: Kind, name: string, spec: object, status: Record<string, object> = {}): void {
    const slots = Object.entries(status).map(([node, data]) => ({
      reporter: `test@${node}`,
      facet: "status",
      data,
      age_ms: 0,
    }));
    const object = { kind, name, uid: `${kind}-${name}`, version: ++this.#version, spec, slots } as RawObject;
    this.#objects.set(object.uid, object);
    this.emit("/v1/watch", "put", object);
  }

  get version(): number {
    return this.#version;
  }

  isWatching = (path: string): boolean => this.#watches.has(path);

  emit(path: string, event: string, data: unknown): void {
    this.#watches.get(path)?.(event, data);
  }

  async #respond(method: Method, target: string, sent: unknown): Promise<ApiResponse> {
    const { pathname: path, searchParams } = new URL(target, location.origin);
    const call = {
      method,
      path,
      query: Object.fromEntries(searchParams),
      body: sent && JSON.parse(JSON.stringify(sent)),
    };
    if (method !== "GET" && !call.query.plan) this.changes.push(call);
    const handler = method === "GET" ? this.reads[path] : call.query.plan ? this.plan : this.change;
    return { status: 200, headers: {}, body: await (handler ? handler(call) : this.#list(call)) };
  }

  /** Returns one page, like the API. */
  #list({ path, query }: Call): unknown {
    const kind = /^\/v1\/(?:objects\/([\w-]+)|(user|grant|provider)s)$/.exec(path)?.slice(1).find(Boolean);
    if (!kind) return new Promise(() => {});
    const rest = [...this.#objects.values()].filter((one) => one.kind === kind).slice(Number(query.after ?? 0));
    const limit = Number(query.limit);
    return { items: rest.slice(0, limit), next: rest.length > limit ? String(Number(query.after ?? 0) + limit) : null };
  }
}
