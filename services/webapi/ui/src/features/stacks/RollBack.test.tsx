import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { button, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer, refusal } from "../../testing/server";
import { RollBackButton } from "./RollBack";

const confirmation = () => page.getByRole("dialog").getByRole("button", { name: "Roll back" });

test("the question shows the images, the date and the snapshot that the server names", async () => {
  const server = new FakeServer("write");
  const effects = ["container shop-web returns from image web-2 to image web-1"];
  const warnings = ["the disks lose everything from 2027-01-08 until now; the snapshot before-rollback keeps it"];
  server.plan = () => ({ ...EMPTY_PLAN, effects, warnings });
  await show(() => <RollBackButton name="shop" />);
  await button("Roll back").click();
  await expect.element(page.getByText(/web-2 to image web-1/)).toBeVisible();
  await expect.element(page.getByText(/2027-01-08.*before-rollback/)).toBeVisible();
  expect(server.changes).toEqual([]);
  await confirmation().click();
  await expect.poll(() => server.changes).toMatchObject([{ path: "/v1/stacks/shop/update", body: { rollback: true } }]);
});

test("a rollback that the server refuses cannot be confirmed", async () => {
  new FakeServer("write").plan = () => Promise.reject(refusal("shop-web was changed after the update"));
  await show(() => <RollBackButton name="shop" />);
  await button("Roll back").click();
  await expect.element(page.getByText(/was changed after the update/)).toBeVisible();
  await expect.element(confirmation()).toBeDisabled();
});
