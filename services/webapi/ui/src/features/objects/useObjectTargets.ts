//! What the search finds of all kinds: their pages, their objects, and the operations without an object.

import { useQueries, useQuery } from "@tanstack/react-query";
import { may } from "../../api/action";
import { useConnection } from "../../api/live";
import { resourceQuery } from "../../api/resources";
import type { Kind } from "../../api/schema";
import type { Target } from "../../app/find";

const page = (name: string, to: string): Target => ({ name, to, beside: "", actions: [], also: [], isPage: true });

/** `except`: kinds whose objects have pages of their own. */
export function useObjectTargets(except: Kind[]): Target[] {
  const scope = useConnection().identity?.scope;
  const { data } = useQuery({
    queryKey: ["document"],
    queryFn: async () => ({ ...(await import("../../api/document")) }),
    staleTime: Infinity,
    structuralSharing: false,
  });
  const kinds = (data?.KINDS ?? []).filter(({ kind }) => !except.includes(kind));
  const lists = useQueries({ queries: kinds.map(({ kind }) => ({ ...resourceQuery(kind), refetchInterval: false })) });
  if (!data) return [];
  const objects = lists
    .flatMap((list) => list.data?.resources ?? [])
    .map(
      ({ kind, name, reason }): Target => ({
        name,
        beside: kind,
        glyph: reason ? "warn" : "runs",
        to: `/objects/${kind}?show=${name}`,
        actions: [],
        also: [],
      }),
    );
  const pages = data.KINDS.flatMap(({ kind, plural, create }) => [
    page(`All ${plural}`, `/objects/${kind}`),
    ...(create && kind !== "system" && may(scope, create.scope)
      ? [page(`New ${kind}`, `/objects/${kind}?open=new`)]
      : []),
  ]);
  const operations = data.GENERAL_OPERATIONS.filter((one) => may(scope, one.scope));
  return [...objects, ...pages, ...operations.map((one) => page(data.titleOf(one), `/objects?open=${one.id}`))];
}
