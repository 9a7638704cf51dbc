import { expect, test } from "vitest";
import { sampleResource } from "../../api/samples";
import type { Slot } from "../../api/schema";
import { canPromote, replicasOf, toReplica } from "./replicas";

const status: Partial<Slot> = {
  reporter: "storage@n2",
  facet: "status",
  age_ms: 0,
  data: { system_uid: "id", restore_point: "point", taken_ms: 5 },
};
const stats = (node: string, error: string, age: number): Partial<Slot> => ({
  reporter: `backup@${node}`,
  facet: "stats",
  age_ms: age,
  data: { error },
});
const replica = (...slots: Partial<Slot>[]) => toReplica(sampleResource({ kind: "replica", name: "n2/db", slots }));
const db = sampleResource({ kind: "system", name: "db", uid: "id", spec: { node: "n1" } });

test("the error of a transfer comes from the node of the system", () => {
  expect(replica(status, stats("n3", "old", 900), stats("n1", "pool is full", 10))).toMatchObject({
    node: "n2",
    taken: 5,
    error: "pool is full",
  });
  expect(replica(stats("n1", "no pool", 0))).toMatchObject({
    node: "n2",
    system: "db",
    taken: undefined,
    error: "no pool",
  });
});

test("a replica does not belong to a new system with the same name", () => {
  expect([db, { ...db, uid: "other" }].map((system) => replicasOf([replica(status)], system).length)).toEqual([1, 0]);
});

test("only a complete replica on an online node can replace a node that is not online", () => {
  expect([[], ["n1"], ["n1", "n2"]].map((silent) => canPromote(replica(status), db, new Set(silent)))).toEqual([
    false,
    true,
    false,
  ]);
  expect(canPromote(replica(), db, new Set(["n1"]))).toBe(false);
});
