import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { revert } from "../api/actions";
import { sampleResource } from "../api/samples";
import { show } from "../testing/render";
import { EMPTY_PLAN, FakeServer } from "../testing/server";
import { RollbackEffects } from "./Effect";

test("a revert names the snapshot of the server's plan", async () => {
  const server = new FakeServer("admin");
  server.plan = () => ({ ...EMPTY_PLAN, effects: ["its present state is kept as the snapshot before-revert-2"] });
  const system = sampleResource({ kind: "system", name: "web", spec: { node: "n1" } });
  await show(() => <RollbackEffects system={system} action={revert("web", "early", false)} taken={Date.now()} />);
  await expect.element(page.getByText("the snapshot before-revert-2")).toBeVisible();
  expect(document.body.textContent).not.toMatch(/before-revert(?!-2)/);
});
