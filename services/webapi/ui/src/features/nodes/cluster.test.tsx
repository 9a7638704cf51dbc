import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { button, expectAccessible, field, show } from "../../testing/render";
import { FakeServer, refusal } from "../../testing/server";
import AddNode, { ownAddress } from "./AddNode";
import JoinCluster from "./JoinCluster";
import { Progress } from "./Reboot";

test("W20, W30: Add node creates the cluster, and shows one join code", async () => {
  const server = new FakeServer("admin");
  server.reads["/v1/cluster"] = () => ({});
  server.reads["/v1/nodes"] = () => ({ items: [{ name: "n1", uid: "n1" }] });
  server.change = () => ({ join_code: "acpj/10.0.0.1:9932/acpt.a.b" });
  await show(() => <AddNode close={() => {}} />);
  await button("Create cluster").click();
  await expect.element(page.getByRole("region", { name: "Join code" })).toMatchTextContent("acpj/10.0.0.1");
  await expectAccessible();
  expect(server.changes.map(({ path }) => path)).toEqual(["/v1/cluster/init", "/v1/tokens"]);
  expect(["10.0.0.1", "[fd00::1]", "127.0.0.1", "[::1]", "n1"].map(ownAddress)).toEqual([
    "10.0.0.1",
    "fd00::1",
    undefined,
    undefined,
    undefined,
  ]);
});

test("W30: a bad join code is refused at its field, and no command shows it", async () => {
  new FakeServer("admin").plan = () => Promise.reject(refusal("the token has expired"));
  await show(() => <JoinCluster close={() => {}} />);
  await field("Join code").fill("acpj/secret");
  await expect.element(field("Join code")).toHaveAttribute("aria-invalid", "true");
  expect(document.body.textContent).not.toContain("acpj/secret");
});

test("W19: a reboot names the browser, and not the key behind its sign-in link", async () => {
  new FakeServer("admin");
  await show(() => (
    <Progress name="n1" maintenance={{ by: "key web-1798635442550", action: "reboot", step: "down", since_ms: 0 }} />
  ));
  await expect.element(page.getByText("Reboot by a browser (sign-in link)")).toBeVisible();
});
