//! Requests whose paths, parameters, bodies and responses have the types of the OpenAPI document.

import { useQuery } from "@tanstack/react-query";
import createClient from "openapi-fetch";

import { connection } from "./connection";
import { type ApiRequest, type Params, type PathWith, type Reply, splitParams, url } from "./request";
import type { paths } from "./schema";

/** Sends over the WebSocket. A refusal is thrown as an `ApiError`. */
const client = createClient<paths>({
  // `Request` needs a host, which is never contacted.
  baseUrl: "https://api.invalid",
  fetch: async (request) => {
    const { pathname, search } = new URL(request.url);
    return Response.json(await connection.get(pathname + search));
  },
});

export async function get<P extends PathWith<"get">>(path: P, params: Params<P, "get">): Promise<Reply<P, "get">> {
  const { data } = await client.GET(path, { params: splitParams(path, params) } as never);
  return data as Reply<P, "get">;
}

/** Sends a request that changes nothing, like a plan. `waitMs`: for one that has a longer `timeout_ms`. */
export const send = async <T>({ method, path, body }: ApiRequest<T>, waitMs?: number): Promise<T> =>
  (await connection.call<T>(method, path, body, undefined, waitMs)).body;

/** The query of a path. It is repeated every 5 s while the page is visible, unless the options say otherwise. */
export const apiQuery = <P extends PathWith<"get">>(path: P, params: Params<P, "get">) => ({
  queryKey: [url(path, params)],
  queryFn: () => get(path, params),
  refetchInterval: 5_000,
});

type QueryOptions = Partial<{
  refetchInterval: number;
  enabled: boolean;
  staleTime: number;
  gcTime: number;
  retry: false;
}>;

export const useApi = <P extends PathWith<"get">>(path: P, params: Params<P, "get">, options?: QueryOptions) =>
  useQuery({ ...apiQuery(path, params), ...options });
