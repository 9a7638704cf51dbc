import { expect, test } from "vitest";
import { page, userEvent } from "vitest/browser";
import { start } from "../api/actions";
import type { Remedy } from "../api/schema";
import { remediesOf } from "../lib/remedies";
import { button, dialog, expectAccessible, field, show } from "../testing/render";
import { EMPTY_PLAN, FakeServer, refusal } from "../testing/server";
import { ActionButton } from "./ActionButton";
import { Remedies } from "./Remedies";

const call = (label: string, operation: string, path: string, more: Partial<Remedy> = {}): Remedy => ({
  type: "call",
  risk: "safe",
  method: "POST",
  command: `acpctl ${path}`,
  label,
  operation,
  path,
  ...more,
});
const START = call("Start", "startSystem", "/v1/systems/web/start");
const SERVICE = call("Start storage", "startServiceOfNode", "/v1/nodes/n1/services/storage/start");
const MEMORY = call("Change memory", "patchSystem", "/v1/systems/web", { method: "PATCH", inputs: ["memory_bytes"] });
const SCHEDULE = call("Create schedule", "createSchedule", "/v1/schedules", {
  risk: "disruptive",
  body: { name: "a", spec: {} },
});
const CLOCK: Remedy = { type: "host", risk: "safe", label: "Set clock", command: "chronyc makestep", node: "n2" };
const WHY: Remedy = {
  type: "view",
  risk: "safe",
  label: "Show placement",
  command: "why",
  kind: "system",
  name: "web",
  view: "placement",
};
const showAll = (...remedies: Remedy[]) => show(() => <Remedies remedies={remedies} isUrgent />);

test("a safe call runs at once, a view is a link, and the menu has the rest", async () => {
  const server = new FakeServer("admin");
  await showAll(START, WHY, CLOCK);
  await expect.element(page.getByRole("link")).toHaveAttribute("href", "/systems/web?why=yes");
  await button("Start").click();
  await expect.poll(() => server.changes.map(({ path }) => path)).toEqual([START.path]);
  await button("More remedies").click();
  await page.getByRole("menuitem", { name: "Set clock" }).click();
  await expect.element(page.getByText("Run as root on n2: chronyc makestep")).toBeVisible();
  await expectAccessible();
});

test("the scope comes from the operation", async () => {
  new FakeServer("operate");
  await showAll(START, SERVICE);
  await expect.element(button("Start")).toBeEnabled();
  await expect.element(button("Start storage")).toBeDisabled();
});

test("a call with a risk shows its plan first", async () => {
  const server = new FakeServer("admin");
  server.plan = () => ({ ...EMPTY_PLAN, effects: ["backs up web"] });
  await showAll(SCHEDULE);
  await button("Create schedule").click();
  await expect.element(dialog.getByText("Backs up web.")).toBeVisible();
  await expectAccessible();
  expect(server.changes).toEqual([]);
  await dialog.getByRole("button", { name: "Create schedule" }).click();
  await expect.poll(() => server.changes.map(({ body }) => body)).toEqual([SCHEDULE.body]);
});

test("inputs are asked for, and an error appears at its field", async () => {
  const server = new FakeServer("admin");
  server.plan = () => Promise.reject(refusal("too small", { field: "/spec/memory_bytes" }));
  await showAll(MEMORY);
  await button("Change memory").click();
  await field("Memory").fill("1 MiB");
  await expect.element(field("Memory")).toHaveAttribute("aria-invalid", "true");
  expect(dialog.getByRole("textbox").elements()).toHaveLength(1);
  await userEvent.keyboard("{Enter}");
  await expect.poll(() => server.changes.map(({ body }) => body)).toEqual([{ memory_bytes: 1024 ** 2 }]);
});

test("an error offers its remedies, and ends when one has succeeded", async () => {
  const server = new FakeServer("admin");
  server.change = ({ path }) =>
    path === START.path ? Promise.reject(refusal("no storage", { remedies: [SERVICE] })) : {};
  await show(() => <ActionButton action={start("web")} />);
  await button("Start").click();
  await button("Start storage").click();
  await expect.element(page.getByRole("alert")).not.toBeInTheDocument();
  expect(server.changes.map(({ path }) => path)).toEqual([START.path, SERVICE.path]);
});

test("the remedies of several nodes are merged, or name their node", () => {
  const on = (node: string) => ({
    name: "fast",
    node,
    remedies: [
      { ...CLOCK, node },
      { ...SERVICE, command: node },
    ],
  });
  expect(remediesOf([on("n10"), on("n2")]).map(({ label, node }) => [label, node])).toEqual([
    ["Set clock", "n2 and n10"],
    ["Start storage (n10)", undefined],
    ["Start storage (n2)", undefined],
  ]);
});
