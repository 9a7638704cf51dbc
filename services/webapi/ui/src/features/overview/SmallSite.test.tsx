import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { expectAccessible, show } from "../../testing/render";
import { FakeServer } from "../../testing/server";
import { OverviewPage } from "./OverviewPage";

function site(): FakeServer {
  const server = new FakeServer("admin");
  const nodes = ["n1", "n2", "n3"].map((name, at) => ({
    name,
    uid: `node-${name}`,
    address: `10.0.0.${at + 1}:9932`,
    online: name !== "n2",
  }));
  server.reads["/v1/nodes"] = () => ({ items: nodes });
  server.reads["/v1/quorum"] = () => ({ node: "n1", leader: "n1", voters: nodes });
  server.change = () => ({ items: [] });
  server.put("node", "n3", { maintenance: { action: "drain" } });
  server.put("system", "db", { node: "n1" }, { n1: { state: "running", pending: ["memory"] } });
  const nics = { lan: { forwards: { web: "8080:80", local: "127.0.0.1:81:81" } } };
  server.put("system", "web", { node: "n1", type: "container", nics }, { n1: { state: "running" } });
  return server;
}

test("W15, W17, W25, W33: a small site shows each system by name, a drained node, and the loss of the quorum", async () => {
  site();
  await show(OverviewPage);
  const node = (name: string) => page.getByRole("region", { name: `Node ${name}` });
  await expect.element(node("n1")).toMatchTextContent(/db Pending restart.*web.*Open :8080/);
  await expect.element(page.getByRole("link", { name: "Open :8080" })).toHaveAttribute("href", "http://10.0.0.1:8080/");
  await expect.element(node("n3")).toMatchTextContent("Drained");
  await expect.element(page.getByRole("button", { name: /n3 the quorum would be lost/ })).toBeVisible();
  await expect.element(page.getByRole("button", { name: "Add notification" })).toBeVisible();
  await expectAccessible();
});
