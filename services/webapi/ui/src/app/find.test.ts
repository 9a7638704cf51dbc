import { expect, test } from "vitest";
import { restart, shutdown } from "../api/actions";
import { find, findMoves, type Target } from "./find";

const systems = ["web-1", "web-10", "db"].map(
  (name): Target => ({
    name,
    beside: "running",
    to: `/systems/${name}`,
    actions: [shutdown(name), restart(name)],
    also: [],
  }),
);
const labels = (text: string) => find(text, systems).map((one) => one.label);

test("a name alone is opened, and nothing is done to it", () => {
  expect(labels("web-1").slice(0, 3)).toEqual(["web-1", "web-10", "Shut down: web-1"]);
  expect(find("db", systems)[0]!.action).toBeUndefined();
});

test("a verb and a name are done, in any order", () => {
  expect(labels("restart web-1")[0]).toBe("Restart: web-1");
  expect(labels("db shut")[0]).toBe("Shut down: db");
});

test("a system is moved to the node that was typed, or to one of the others", () => {
  const moves = (text: string) =>
    findMoves(
      text,
      [
        { name: "db-10", node: "n1" },
        { name: "db-1", node: "n1" },
      ],
      ["n1", "n2", "n3"],
    ).map((one) => one.label);
  expect(moves("move db-1 n3")).toEqual(["Move db-1 to n3", "Move db-10 to n3"]);
  expect(moves("n2 db-10 migr")).toEqual(["Move db-10 to n2"]);
  expect(moves("move db-10")).toEqual(["Move db-10 to n2", "Move db-10 to n3"]);
  expect([moves("move"), moves("move n2"), moves("db-1 n2")]).toEqual([[], [], []]);
});
