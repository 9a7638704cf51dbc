import { afterEach, expect, test, vi } from "vitest";
import { apiQuery, queryClient, refresh } from "./client";
import { connection } from "./connection";
import { resourceQuery, watchResources } from "./resources";
import type { Kind, Runtime } from "./schema";

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
  vi.restoreAllMocks();
});

test("the watch writes only the lists that have changed, four times a second at most", () => {
  vi.useFakeTimers();
  vi.stubGlobal("document", { hidden: false });
  const watch = vi.spyOn(connection, "watch").mockReturnValue(() => {});
  watchResources();
  const [, take, begin] = watch.mock.calls[0]!;
  const list = (kind: Kind) => queryClient.getQueryData(resourceQuery(kind).queryKey);
  const names = () => list("system")?.resources.map(({ name }) => name);
  const send = (event: string, name: string) => take(event, { kind: "system", name, uid: name });
  begin();
  send("put", "web-10");
  send("put", "web-2");
  expect(names()).toBeUndefined();
  take("synced", {});
  const alarms = list("alarm");
  expect([names(), alarms]).toEqual([["web-2", "web-10"], { resources: [], ready: true }]);
  send("delete", "web-2");
  send("put", "db");
  expect(names()).toEqual(["web-2", "web-10"]);
  vi.advanceTimersByTime(250);
  expect(names()).toEqual(["db", "web-10"]);
  expect(list("alarm")).toBe(alarms);
});

test("a deleted system and its successor with the same name are told apart by their IDs", () => {
  vi.useFakeTimers();
  vi.stubGlobal("document", { hidden: false });
  const watch = vi.spyOn(connection, "watch").mockReturnValue(() => {});
  watchResources();
  const [, take, begin] = watch.mock.calls[0]!;
  begin();
  take("synced", {});
  const listAfter = (...events: string[]) => {
    for (const [event = "", name, uid] of events.map((one) => one.split(" ")))
      take(event, { kind: "system", name, uid });
    vi.advanceTimersByTime(250);
    return queryClient.getQueryData(resourceQuery("system").queryKey)?.resources.map((one) => `${one.name} ${one.uid}`);
  };
  expect(listAfter("put web a")).toEqual(["web a"]);
  expect(listAfter("delete web a", "put web b")).toEqual(["web b"]);
  expect(listAfter("put web-old a")).toEqual(["web b", "web-old a"]);
  expect(listAfter("delete web-old a")).toEqual(["web b"]);
  expect(listAfter("delete web a"), "the purge").toEqual(["web b"]);
});

test("a change of the runtime state is shown, although the version stays", () => {
  vi.useFakeTimers();
  vi.stubGlobal("document", { hidden: false });
  const watch = vi.spyOn(connection, "watch").mockReturnValue(() => {});
  watchResources();
  const [, take] = watch.mock.calls[0]!;
  const runtimeAfter = (runtime?: Runtime) => {
    take("put", { kind: "node", name: "n1", uid: "n1", version: 3, runtime });
    vi.advanceTimersByTime(250);
    return queryClient.getQueryData(resourceQuery("node").queryKey)?.resources[0]?.runtime;
  };
  expect(runtimeAfter()).toEqual({});
  expect(runtimeAfter({ maintenance_failure: "no boot" })).toEqual({ maintenance_failure: "no boot" });
  expect(runtimeAfter()).toEqual({});
});

test("a list is read to its end, and is out of date after a change", async () => {
  const pages = [{ items: [{ uid: "a" }], next: "a" }, { items: [{ uid: "b" }] }];
  const get = vi.spyOn(connection, "get").mockImplementation(async () => pages.shift());
  const query = apiQuery("/v1/keys", { limit: 1 });
  expect(await queryClient.fetchQuery(query)).toEqual({ items: [{ uid: "a" }, { uid: "b" }] });
  expect(get.mock.calls).toEqual([["/v1/keys?limit=1"], ["/v1/keys?limit=1&after=a"]]);
  vi.useFakeTimers();
  refresh();
  vi.runOnlyPendingTimers();
  expect(queryClient.getQueryState(query.queryKey)?.isInvalidated).toBe(true);
});
