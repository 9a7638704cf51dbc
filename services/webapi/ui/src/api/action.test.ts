import { expect, test } from "vitest";
import { needsQuorum } from "./action";
import * as actions from "./actions";
import { deleteSystem } from "./trash";

test("changes of the configuration need a quorum, and what one node does alone does not", () => {
  const local = [
    actions.start("web"),
    actions.restart("web"),
    actions.snapshot("web", "a"),
    actions.deleteSnapshot("web", "a"),
    actions.createVolume("n1", "default", "data", 512),
    actions.unit("n1", "api", "restart"),
    actions.cancelJob("j", "n1"),
    actions.replay("n1", "sql", 1),
  ];
  const logged = [
    actions.create("pool", "fast", {}),
    deleteSystem("web"),
    actions.moveTo("web", "n2"),
    actions.clone("web", "web-2"),
    deleteSystem("web", { force: true }),
    actions.drain("n1"),
    actions.undo(7, "system"),
    actions.revokeKey("ci"),
  ];
  expect([local.filter(needsQuorum), logged.filter((action) => !needsQuorum(action))]).toEqual([[], []]);
});
