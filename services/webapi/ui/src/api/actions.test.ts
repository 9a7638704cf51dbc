import { expect, test } from "vitest";
import * as actions from "./actions";

test("declared verbs have their request and their command", () => {
  expect(actions.snapshot("web", "a", 7, true)).toMatchObject({
    command: "acpctl snapshot create web a --keep 168h --memory",
    path: "/v1/systems/web/snapshot",
    body: { snapshot: "a", keep_ms: 604_800_000, memory: true },
    scope: "operate",
  });
  expect(actions.expandVolume("n1", "fast/web-0", 2 * 1024 ** 3)).toMatchObject({
    command: "acpctl --node n1 volume expand fast/web-0 --size 2GiB",
    path: "/v1/nodes/n1/volumes/fast/web-0/expand",
    body: { size_bytes: 2 * 1024 ** 3 },
  });
  expect(actions.deleteSnapshot("web", "a")).toMatchObject({
    command: "acpctl --yes snapshot delete web/a",
    method: "DELETE",
    path: "/v1/systems/web/snapshots/a",
    body: undefined,
  });
  expect(actions.setRole("edge", ["api", "dns"], ["n1"])).toMatchObject({
    command: "acpctl role set edge --units api,dns --nodes n1",
    body: { units: ["api", "dns"], nodes: ["n1"] },
  });
});

test("an end time is a duration in a command", () => {
  expect(actions.create("grant", "devs", { may: "read", until_ms: Date.now() + 86_400_000 }).command).toBe(
    "acpctl grant create devs --may read --for 24h",
  );
});
