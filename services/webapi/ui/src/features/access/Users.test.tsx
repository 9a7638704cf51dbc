import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { button, dialog, expectAccessible, field, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer } from "../../testing/server";
import { Sessions } from "./Sessions";
import { Users } from "./Users";

async function open(item: string) {
  await show(() => <Users shown={undefined} />);
  await button("More").click();
  await page.getByRole("menuitem", { name: item }).click();
}

test("the role of a project member is lowered in the project, and not given on the cluster", async () => {
  const server = new FakeServer("admin");
  server.put("user", "tom", {});
  server.put("grant", "tom-shop", { users: ["tom"], may: "write", projects: ["shop"] });
  server.reads["/v1/users/tom/access"] = () => ({ scope: "write", reason: "write on shop (grant tom-shop)" });
  await open("Edit user");
  await field("Role in shop").selectOptions("read");
  await expectAccessible();
  await button("Save").click();
  await expect.poll(() => server.changes.map(({ body }) => body)).toEqual([{ may: "read" }]);
  expect(server.changes[0]?.path).toContain("grant");
});

test("a reset names the keys of the server's plan, and shows no link without a secret", async () => {
  const server = new FakeServer("admin");
  const anna = { name: "anna", uid: "u1", version: 1, spec: {}, status: { state: "active", second_factor: true } };
  server.reads["/v1/users"] = () => ({ items: [anna] });
  server.plan = () => ({ ...EMPTY_PLAN, effects: ["API key deploy is revoked"] });
  server.change = () => ({ secret: "" });
  await open("Reset second factor");
  await expect.element(dialog.getByText("API key deploy is revoked")).toBeVisible();
  await button("Reset").click();
  await expect.element(dialog).not.toBeInTheDocument();
  expect(server.changes.map(({ body }) => body)).toEqual([{ second_factor: true }]);
});

test("a session ends only after its keys were named", async () => {
  const server = new FakeServer("admin");
  const session = { uid: "s1", user: "anna", method: "browser", from: "::1", started_ms: 1, ends_ms: 2, keys: ["bot"] };
  server.reads["/v1/sessions"] = () => ({ items: [session, { ...session, uid: "s2", keys: ["ci"], has_ended: true }] });
  server.plan = () => ({ ...EMPTY_PLAN, effects: ["API key bot is revoked"] });
  await show(() => <Sessions />);
  await expect.element(button("Revoke keys")).toBeVisible();
  await button("End session").click();
  await expect.element(dialog.getByText("API key bot is revoked")).toBeVisible();
  await expectAccessible();
  expect(server.changes).toEqual([]);
  await dialog.getByRole("button", { name: "End session" }).click();
  await expect.poll(() => server.changes.map(({ path }) => path)).toEqual(["/v1/sessions/s1"]);
});
