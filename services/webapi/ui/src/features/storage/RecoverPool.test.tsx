import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { button, expectAccessible, field, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer } from "../../testing/server";
import { RecoverPool } from "./RecoverPool";

test("a pool is recovered only after the confirmation, which shows its plan", async () => {
  const server = new FakeServer("admin");
  server.plan = () => ({ ...EMPTY_PLAN, effects: ["pool bulk begins empty on n2"] });
  await show(() => <RecoverPool name="bulk" node="n2" />);
  await expect.element(button("Recover")).not.toBeInTheDocument();
  await field("The data on n2 is lost, and its disk is replaced").click();
  await expect.element(page.getByText("Pool bulk begins empty on n2")).toBeVisible();
  await expectAccessible();
  await button("Recover").click();
  await expect.poll(() => server.changes).toMatchObject([{ path: "/v1/pools/bulk/recover", body: { on: "n2" } }]);
});
