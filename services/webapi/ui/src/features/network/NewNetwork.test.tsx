import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { button, expectAccessible, field, show } from "../../testing/render";
import { FakeServer } from "../../testing/server";
import { NewNetwork } from "./NewNetwork";

test("W29: a VLAN needs one dialog and one request", async () => {
  const server = new FakeServer("admin");
  server.put("node", "n1", {});
  await show(() => <NewNetwork close={() => {}} />);
  await page.getByRole("tab", { name: "LAN", exact: true }).click();
  await field("Port").fill("eth1");
  await field("VLAN").fill("40");
  await expect.element(page.getByText("n1 has no port eth1")).toBeVisible();
  await expectAccessible();
  await button("Create").click();
  await expect
    .poll(() => server.changes)
    .toMatchObject([{ path: "/v1/networks/vlan40/vlan", body: { port: "eth1", vlan: 40 } }]);
});
