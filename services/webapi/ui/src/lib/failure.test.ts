import { expect, test } from "vitest";
import { sample } from "../api/samples";
import type { Outcome, QuorumStatus } from "../api/schema";
import { downOf, fates, outcomeOf, votersWithout } from "./failure";

const outcome: Outcome = {
  change: "lose n1",
  migrations: [{ system: "web", to: "n2" }],
  unmovable: [{ systems: ["db", "mail"], reason: "pinned", may_wait: true }],
};

test("systems of a node that fails restart elsewhere or stay down", () => {
  expect(outcomeOf([outcome], "n1")).toBe(outcome);
  expect(outcomeOf([outcome], "n2")).toBeUndefined();
  expect(downOf(outcome)).toBe(2);
  const { comes, glyphOn } = fates(outcome, "n1");
  expect([...comes("n2")]).toEqual(["web"]);
  expect([
    glyphOn("n1", "web"),
    glyphOn("n1", "db"),
    glyphOn("n1", "off"),
    glyphOn("n2", "web"),
    glyphOn("n2", "other"),
  ]).toEqual(["unknown", "down", undefined, "busy", undefined]);
});

test("the quorum without a node counts the voters that are heard", () => {
  const quorum = sample<QuorumStatus>({ voters: ["n1", "n2", "n3"].map((name) => ({ uid: name, name, role: "" })) });
  expect(votersWithout(quorum, [true, true, true], "n1")).toEqual({ left: 2, all: 3, isEnough: true });
  expect(votersWithout(quorum, [true, false, true], "n1")).toEqual({ left: 1, all: 3, isEnough: false });
  expect(votersWithout(quorum, [true, true, true], "n4")).toBeUndefined();
});
