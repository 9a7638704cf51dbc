import { expect, test } from "vitest";
import { named, statusOf } from "../api/resource";
import { sample, sampleResource } from "../api/samples";
import type { Facet, Node, QuorumStatus, Slot } from "../api/schema";
import { heardVoters, isOff, memberStyle, systemStyle } from "./states";

const system = (state: string, intent: string, problem = "") =>
  sampleResource(
    {
      kind: "system",
      name: "web",
      uid: "u",
      version: 3,
      spec: { node: "n1" },
      slots: [{ reporter: "hypervisor@n1", facet: "status", age_ms: 5, data: { state, intent, reason: "", problem } }],
    },
    1000,
  );

test("a system is down only if it ought to run", () => {
  expect(systemStyle(system("running", "on")).glyph).toBe("runs");
  expect(systemStyle(system("running", "on", "its program has ended")).glyph).toBe("warn");
  expect(systemStyle(system("stopped", "off")).glyph).toBe("stopped");
  expect(systemStyle(system("stopped", "on")).glyph).toBe("down");
  expect(systemStyle(system("failed", "off")).glyph).toBe("down");
  expect(systemStyle(system("starting", "on")).glyph).toBe("busy");
  expect(systemStyle(system("something new", "on")).glyph).toBe("unknown");
});

test("what a silent node said last is not shown as if it were so now", () => {
  expect(systemStyle(system("running", "on"), new Set(["n1"])).glyph).toBe("unknown");
});

test("an object has a place on each of its nodes, with what was measured there", () => {
  const slot = (reporter: string, facet: Facet, data: object) => ({ reporter, facet, age_ms: 5, data });
  const slots = [
    slot("storage@n1", "status", { state: "ready" }),
    slot("storage@n1", "stats", { free_bytes: 1 }),
    slot("storage@n2", "status", { state: "failed", reason: "no such directory" }),
  ];
  const pool = sampleResource({ kind: "pool", name: "fast", uid: "u", slots }, 1000);
  expect(pool.places.map(({ node, state, stats, heard }) => [node, state, stats, heard])).toEqual([
    ["n1", "ready", { free_bytes: 1 }, 995],
    ["n2", "failed", {}, 995],
  ]);
  expect([pool.state, pool.reason]).toEqual(["failed", "no such directory"]);
});

test("a system that started elsewhere does not say why its lost node could not start it", () => {
  const slot = (node: string, data: object): Partial<Slot> => ({
    reporter: `hypervisor@${node}`,
    facet: "status",
    age_ms: 5,
    data,
  });
  const slots = [
    slot("n1", { state: "failed", reason: "its disks cannot be opened" }),
    slot("n2", { state: "running", reason: "" }),
  ];
  const web = (node: string) =>
    sampleResource({ kind: "system", name: "web", uid: "u", version: 3, spec: { node }, slots }, 1000);
  expect([web("n2").state, web("n2").reason, statusOf(web("n2")).state]).toEqual(["running", "", "running"]);
  expect([web("n1").state, web("n1").reason]).toEqual(["failed", "its disks cannot be opened"]);
});

test("parts are in the order of their slots", () => {
  expect(named({ data: { slot: 2 }, root: { slot: 1 } }).map((disk) => disk.name)).toEqual(["root", "data"]);
});

test("a system whose disks cannot be made says so, and is off", () => {
  const stuck = system("creating", "off", "there is no such volume");
  expect([systemStyle(stuck).glyph, isOff(stuck), isOff(system("creating", "off"))]).toEqual(["warn", true, false]);
});

test("members are offline, silent or parked, which are three things", () => {
  const member = (change: Partial<Node>) => sample<Node>({ name: "n1", uid: "1", ...change });
  expect(memberStyle(member({ online: true, verdict: "online" })).glyph).toBe("runs");
  expect(memberStyle(member({ online: false, verdict: "online" })).glyph).toBe("unknown");
  expect(memberStyle(member({ online: false, verdict: "offline" })).glyph).toBe("down");
  expect(memberStyle(member({ online: false, parked: true })).glyph).toBe("parked");
});

test("in a minority, voters that nobody has measured count as silent", () => {
  const voters = ["n1", "n2", "n3"].map((name) => ({ uid: name, name, role: "follower" }));
  const quorum = (degraded: string) => sample<QuorumStatus>({ node: "n1", degraded, voters });
  expect(heardVoters(quorum(""), [])).toEqual([true, true, true]);
  expect(heardVoters(quorum("no majority"), [])).toEqual([true, false, false]);
});
