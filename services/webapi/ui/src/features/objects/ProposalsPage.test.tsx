import { expect, test } from "vitest";
import { button, dialog, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer } from "../../testing/server";
import { UndoChanges } from "../events";
import { ProposalsPage } from "./ProposalsPage";

test("a proposal can be approved only after its new values are shown", async () => {
  const server = new FakeServer("write");
  const spec = { key: "bot", summary: "change system web", until_ms: 0 };
  server.put("proposal", "p1", spec, { n1: { state: "pending" } });
  const plan = Promise.withResolvers();
  server.plan = () => plan.promise;
  await show(ProposalsPage);
  await button("Approve…").click();
  await expect.element(button("Approve")).toBeDisabled();
  const changes = [{ path: "cpus", old: 1, new: 2 }];
  const change = { action: "update", kind: "system", name: "web", changes, restart: [], data_loss: [] };
  plan.resolve({ ...EMPTY_PLAN, changes: [change] });
  await expect.element(dialog.getByText("cpus: 1 → 2")).toBeVisible();
  await button("Approve").click();
  await expect.poll(() => server.changes.map(({ path }) => path)).toEqual(["/v1/proposals/p1/approve"]);
});

test("an undo sends how far to go back as a duration", async () => {
  const server = new FakeServer("write");
  await show(() => <UndoChanges by="key/bot" />);
  await button("Undo changes…").click();
  await dialog.getByRole("textbox", { name: "Since" }).fill("30m");
  await button("Undo changes").click();
  await expect.poll(() => server.changes[0]?.body).toEqual({ by: "key/bot", since_ms: 1_800_000 });
});
