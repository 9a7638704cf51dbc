import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { sample } from "../../api/samples";
import type { Node } from "../../api/schema";
import { button, expectAccessible, show } from "../../testing/render";
import { FakeServer } from "../../testing/server";
import { Park } from "./Park";

test("W14: no button stands in the place of “Drain node” until the plan is there", async () => {
  const server = new FakeServer("admin");
  const plan = Promise.withResolvers();
  server.reads["/v1/nodes/n1/drain-plan"] = () => plan.promise;
  server.put("system", "web", { node: "n1" });
  await show(() => <Park member={sample<Node>({ name: "n1", uid: "n1" })} close={() => {}} />);
  await expect.element(page.getByLabelText("Loading")).toBeInTheDocument();
  expect(button("Park n1").query()).toBeNull();
  plan.resolve({ migrations: [{ system: "web", to: "n2" }], unmovable: [] });
  await expect.element(button("Drain node: move 1 system")).toHaveClass("pri");
  await expectAccessible();
});
