//! The query cache, and requests whose parameters and responses have the types of the OpenAPI document.

import { QueryClient, skipToken, useQuery } from "@tanstack/react-query";
import createClient from "openapi-fetch";

import { connection } from "./connection";
import { ApiError, statusOf } from "./problem";
import { type ApiRequest, hasField, type Params, type PathWith, type Reply, splitParams, url } from "./request";
import type { ObjectList, Plan, paths } from "./schema";

const ATTEMPTS = 2;
export const queryClient = new QueryClient({
  defaultOptions: {
    queries: {
      // What was refused is refused again; what did not get through may get through.
      retry: (failed, error) => failed < ATTEMPTS && (statusOf(error) === 0 || statusOf(error) >= 500),
      refetchOnWindowFocus: false,
      networkMode: "always",
    },
  },
});

/** The first part of a query key: data that a watch writes, and data that is read repeatedly. */
export const [WATCH, READ] = ["watch", "read"];
export const POLL_MS = 5_000;
// Comparing 20,000 objects with their earlier versions would take longer than drawing them.
queryClient.setQueryDefaults([WATCH], { queryFn: skipToken, structuralSharing: false, gcTime: Infinity });

/** Changes that follow each other within this time, as in a bulk action, cause one refresh. */
const REFRESH_MS = 100;
let refreshTimer: ReturnType<typeof setTimeout> | undefined;

/** Reads everything again that a change may have affected. Series only change with time, and a list shows dozens. */
export function refresh(): void {
  clearTimeout(refreshTimer);
  const predicate = ({ queryKey }: { queryKey: readonly unknown[] }) => !String(queryKey[1]).startsWith("/v1/series/");
  refreshTimer = setTimeout(() => void queryClient.invalidateQueries({ queryKey: [READ], predicate }), REFRESH_MS);
}

/** Paths that the caller may not read. They are not asked for again on this connection, although pages poll them. */
const refusals = new Map<string, unknown>();
connection.subscribe(() => refusals.clear());

async function read(path: string): Promise<unknown> {
  if (refusals.has(path)) throw refusals.get(path);
  return connection.get(path).catch((error) => {
    if (statusOf(error) === 403) refusals.set(path, error);
    throw error;
  });
}

/** Sends over the WebSocket. A refusal is thrown as an `ApiError`. */
const client = createClient<paths>({
  // `Request` needs a host, which is never contacted.
  baseUrl: "https://api.invalid",
  fetch: async (request) => {
    const { pathname, search } = new URL(request.url);
    return Response.json(await read(pathname + search));
  },
});

export async function get<P extends PathWith<"get">>(path: P, params: Params<P, "get">): Promise<Reply<P, "get">> {
  const { data } = await client.GET(path, { params: splitParams(path, params) } as never);
  return data as Reply<P, "get">;
}

/** All lists have these fields. */
type ListPage = Pick<ObjectList, "items" | "next">;

/** Like `get`, but follows the pages of a list to its end. */
export async function getAll<P extends PathWith<"get">>(path: P, params: Params<P, "get">): Promise<Reply<P, "get">> {
  const reply = await get(path, params);
  const list: unknown = reply;
  while (hasField<ListPage>(list, "next") && list.next) {
    const after: Params<"/v1/nodes", "get"> = { after: list.next };
    const page = (await get(path, Object.assign({}, params, after))) as ListPage;
    list.items.push(...page.items);
    list.next = page.next;
  }
  return reply;
}

/** Sends a request that changes nothing, like a plan. `waitMs`: for one that has a longer `timeout_ms`. */
export const send = async <T>({ method, path, body }: ApiRequest<T>, waitMs?: number): Promise<T> =>
  (await connection.call<T>(method, path, body, undefined, waitMs)).body;

/** Sends the request for a plan. A plan with obstacles arrives in an error, and is returned too. */
export const sendPlan = <T extends Plan>(request: ApiRequest<T>): Promise<T> =>
  send(request).catch((error) =>
    error instanceof ApiError && error.problem.plan ? (error.problem.plan as T) : Promise.reject(error),
  );

/** Does the same, and returns the details of the plan. */
export const planDetails = async <T extends Plan>(request: ApiRequest<T>): Promise<NonNullable<T["details"]>> => {
  const { details } = await sendPlan(request);
  if (!details) throw new Error("There is nothing to do.");
  return details;
};

/** The query of a path. It is repeated every 5 s while the page is visible, unless the options say otherwise. */
export const apiQuery = <P extends PathWith<"get">>(path: P, params: Params<P, "get">) => ({
  queryKey: [READ, url(path, params)],
  queryFn: () => getAll(path, params),
  refetchInterval: POLL_MS,
});

export type QueryOptions = Partial<{
  refetchInterval: number;
  enabled: boolean;
  staleTime: number;
  gcTime: number;
  retry: false;
}>;

export const useApi = <P extends PathWith<"get">>(path: P, params: Params<P, "get">, options?: QueryOptions) =>
  useQuery({ ...apiQuery(path, params), ...options });
