import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { useResource } from "../../api/resources";
import { button, expectAccessible, field, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer } from "../../testing/server";
import Create from "./Create";
import { Parts } from "./Hardware";
import { newPasswords } from "./NewPassword";

function withImages(images: number): FakeServer {
  const server = new FakeServer("admin");
  server.reads["/v1/nodes"] = () => ({ items: [{ name: "n1", uid: "n1", online: true }] });
  for (let number = 1; number <= images; number++) server.put("image", `image-${number}`, { format: "qcow2" });
  return server;
}

test("W3: one request creates and starts, also if the watch event comes before the response", async () => {
  const server = withImages(1);
  const response = Promise.withResolvers();
  server.change = () => response.promise;
  const router = await show(() => <Create close={() => {}} importMachine={() => {}} />);
  await button("Create and start").click();
  server.put("system", "first", {});
  await expect.element(page.getByRole("link", { name: "Open first" })).toBeVisible();
  await expect.element(field("Name")).toHaveValue("first");
  response.resolve({});
  await expect.poll(() => router.history.location.pathname).toBe("/systems/first");
  expect(server.changes).toMatchObject([{ path: "/v1/systems", body: { name: "first", start: true } }]);
});

test("W4: every image is offered, and can be searched", async () => {
  withImages(12);
  await show(() => <Create close={() => {}} importMachine={() => {}} />);
  await expect.poll(() => page.getByRole("radio", { name: /^image-/ }).all().length).toBe(12);
  await field("Search images").fill("-12");
  await page.getByTitle("image-12").click();
  await expect.element(page.getByText("Disk from image-12")).toBeVisible();
  await expectAccessible();
});

function Details() {
  const system = useResource("system", "db");
  return system && <Parts system={system} />;
}

test("W22: the values of variables are hidden until “Show”", async () => {
  const container = { env: { DB_PASSWORD: "hunter2" } };
  new FakeServer("admin").put("system", "db", { type: "container", cpus: 1, memory_bytes: 2 ** 28, container });
  await show(Details);
  await expect.element(page.getByText("DB_PASSWORD")).toBeVisible();
  expect(document.body.innerHTML).not.toContain("hunter2");
  await button("Show").click();
  await expect.element(page.getByText("DB_PASSWORD=hunter2")).toBeVisible();
});

test("W5: a cloud image gets a generated password, which no command shows", async () => {
  const server = withImages(0);
  server.put("image", "debian", { format: "qcow2", size_bytes: 2 ** 29 });
  await show(() => <Create close={() => {}} importMachine={() => {}} />);
  await expect.element(page.getByText("Disk from debian")).toBeVisible();
  await button("Create and start").click();
  const password = newPasswords.get("first") ?? "";
  await expect.poll(() => server.changes).toMatchObject([{ body: { password } }]);
  expect(password).toHaveLength(16);
  expect(document.body.textContent).not.toContain(password);
});

test("W26: Count creates equal systems with one request", async () => {
  const server = withImages(1);
  await show(() => <Create close={() => {}} importMachine={() => {}} />);
  await field("Name").fill("web");
  await field("Count").fill("3");
  await expect.element(page.getByText("web-1, web-2 and web-3 start")).toBeVisible();
  await button("Create and start").click();
  await expect.poll(() => server.changes).toMatchObject([{ body: { name: "web", count: 3 } }]);
});

test("W9: an ISO image becomes the CD, the size of the disk is a value, and the page opens on the screen", async () => {
  const server = withImages(1);
  server.put("image", "installer", { format: "iso", nodes: ["n2"] });
  server.plan = () => ({ ...EMPTY_PLAN, changes: [{ after: { disks: { root: { size_bytes: 20 * 2 ** 30 } } } }] });
  const router = await show(() => <Create close={() => {}} importMachine={() => {}} />);
  await expect.element(page.getByTitle("image-1")).toBeVisible();
  expect(page.getByTitle("installer").query()).toBeNull();
  await page.getByRole("tab", { name: "Install from ISO" }).click();
  await expect.element(field("Disk")).toHaveValue("20 GiB");
  await button("Create and start").click();
  await expect.poll(() => router.history.location.search).toBe("?console=screen");
  expect(server.changes).toMatchObject([{ body: { spec: { vm: { cd: ["installer"] }, disks: { root: {} } } } }]);
});
