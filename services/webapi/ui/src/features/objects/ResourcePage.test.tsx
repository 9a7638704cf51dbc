import { expect, test } from "vitest";
import { page, userEvent } from "vitest/browser";
import { openPalette, Palette } from "../../app/Palette";
import { stepsNow } from "../../lib/script";
import { button, dialog, expectAccessible, field, show } from "../../testing/render";
import { FakeServer, refusal } from "../../testing/server";
import { ResourcePage } from "./ResourcePage";

const open = (url: string) => show(ResourcePage, { url: `/objects/${url}`, route: "/objects/$kind" });
const link = (name: string) => page.getByRole("link", { name, exact: true });
const SHOP = { host: "shop.example.org", path: "/", port: 80, systems: ["web"] };

test("a list without objects says so, and a reader gets no buttons", async () => {
  new FakeServer("read");
  await open("ingress");
  await expect.element(page.getByText("No ingresses yet.")).toBeVisible();
  expect(button("New ingress").query()).toBeNull();
  await expectAccessible();
});

test("an object has its columns, and its status on each node", async () => {
  new FakeServer("admin").put("ingress", "shop", SHOP, { n1: { reason: "" }, n2: { reason: "port 80 is in use" } });
  await open("ingress?show=shop");
  await expect.element(page.getByRole("cell", { name: "shop.example.org" })).toBeVisible();
  await expect.element(page.getByLabelText("Details")).toMatchTextContent(/n1 applied.*n2 port 80 is in use/);
  await expectAccessible();
});

// One kind comes from the watch, and the other is read page by page.
test.each(["zone", "pipeline"] as const)("the last of 1,001 objects of the kind %s is found", async (kind) => {
  const server = new FakeServer("admin");
  for (let number = 1; number <= 1_001; number++) server.put(kind, `one-${number}`, {});
  await open(kind);
  await expect.element(button("Show more of 1,001")).toBeVisible();
  await field("Filter by name").fill("1001");
  await expect.element(link("one-1001")).toBeVisible();
});

test("W20: a new schedule has the time zone of the browser", async () => {
  const server = new FakeServer("admin");
  await open("schedule");
  await button("New schedule").click();
  await field("Name").fill("nightly");
  await field("Systems").fill("*");
  await button("Create").click();
  const spec = { time_zone: Intl.DateTimeFormat().resolvedOptions().timeZone };
  await expect.poll(() => server.changes).toMatchObject([{ body: { spec } }]);
});

test("W32: the first pipeline appears without waiting for the next poll", async () => {
  const server = new FakeServer("admin");
  server.change = () => server.put("pipeline", "mail", { inputs: ["alarm"] });
  await open("pipeline");
  await button("New pipeline").click();
  await field("Name").fill("mail");
  // A page that is not visible does not poll.
  Object.defineProperty(document, "visibilityState", { value: "hidden", configurable: true });
  await button("Create").click();
  await expect.element(link("mail")).toBeVisible();
  Reflect.deleteProperty(document, "visibilityState");
});

test("W13: an ingress gets TLS, and only that field is sent, with the version", async () => {
  const server = new FakeServer("admin");
  server.put("ingress", "shop", SHOP);
  await open("ingress");
  await button("Edit").click();
  await dialog.getByText("All settings").click();
  await field("TLS").fill("acme");
  await expect.element(dialog).toMatchTextContent("acpctl ingress set shop --tls acme");
  await button("Save").click();
  await expect.element(dialog).not.toBeInTheDocument();
  const query = { if_version: String(server.version) };
  expect(server.changes).toEqual([{ method: "PATCH", path: "/v1/ingresses/shop", query, body: { tls: "acme" } }]);
});

test("W13: a DNS record is removed", async () => {
  const server = new FakeServer("admin");
  server.put("zone", "lan", { domain: "lan", records: { a: { to: "web" }, b: { to: "db" } } });
  await open("zone");
  await button("Edit").click();
  await button("Remove a").click();
  await button("Save").click();
  await expect.poll(() => server.changes.map((one) => one.body)).toEqual([{ records: { a: null } }]);
});

test("W11: a network that a node cannot apply is edited from then on, and is part of the script", async () => {
  const server = new FakeServer("admin");
  server.change = () => {
    server.put("network", "lan", { uplink: "eth9" }, { n1: { state: "failed", reason: "there is no link eth9" } });
    throw refusal("network lan was saved", { status: 409, code: "FailedPrecondition", changed: "partial" });
  };
  await open("network?open=new");
  await field("Name").fill("lan");
  await field("Uplink").fill("eth9");
  await button("Create").click();
  await expect.element(dialog).toMatchTextContent("Saved, but not applied on n1. There is no link eth9");
  await expectAccessible();
  server.change = () => ({});
  await field("Uplink").fill("eth1");
  await button("Save").click();
  await expect
    .poll(() => stepsNow().map((step) => step.command))
    .toEqual(["acpctl network create lan --uplink eth9", "acpctl network set lan --uplink eth1"]);
});

test("a verb follows its job, and ends with the result", async () => {
  const server = new FakeServer("admin");
  server.put("system", "web", {});
  server.put("node", "n2", {});
  server.change = () => ({ job: "j", href: "/v1/jobs/j" });
  await open("system");
  await button("More").click();
  await page.getByRole("menuitem", { name: "Move", exact: true }).click();
  await field("To").click();
  await page.getByRole("option", { name: "n2" }).click();
  await expect.element(dialog).toMatchTextContent("acpctl system move web n2");
  await button("Move").click();
  await expect.poll(() => server.isWatching("/v1/jobs/j/watch")).toBe(true);
  server.emit("/v1/jobs/j/watch", "job", { state: "running", step: "Copying memory", percent: 40 });
  await expect.element(button("Copying memory 40%")).toBeDisabled();
  server.emit("/v1/jobs/j/watch", "ended", "succeeded");
  await expect.element(dialog.getByText("Done.")).toBeVisible();
  expect(server.changes).toMatchObject([
    { path: "/v1/systems/web/move", query: { wait: "false" }, body: { to: "n2" } },
  ]);
});

test.each([
  ["ghcr", "/objects/registry?show=ghcr"],
  ["issuers", "/objects/issuer"],
  ["new window", "/objects/window?open=new"],
  ["trust volume", "/objects?open=trustVolume"],
])("the search finds %s", async (words, url) => {
  const server = new FakeServer("admin");
  server.put("registry", "ghcr", { host: "registry.example.org" });
  // Objects with one name must not stay in the results.
  for (const kind of ["network", "pool", "zone"] as const) server.put(kind, "default", {});
  const router = await show(Palette);
  openPalette();
  await page.getByRole("combobox").fill(words);
  await expect.element(page.getByRole("option").first()).toMatchTextContent(new RegExp(words, "i"));
  await userEvent.keyboard("{Enter}");
  await expect.poll(() => router.history.location.href).toBe(url);
});
