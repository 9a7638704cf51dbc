import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { sample, sampleResource } from "../../api/samples";
import { button, expectAccessible, show } from "../../testing/render";
import { FakeServer } from "../../testing/server";
import type { Protected } from "./backups";
import { RestorePanel } from "./RestorePanel";

test("W10: the result of a restore replaces the plan and its button", async () => {
  const server = new FakeServer("admin");
  const backup = { id: "0123456789ab", state: { taken_ms: Date.now() }, disks: {}, statistics: { stored_bytes: 1 } };
  server.reads["/v1/backups/nas/web"] = () => ({ items: [backup], backups: [backup] });
  const row = {
    ...sample<Protected>({ name: "web", copies: [{ repository: "nas", system: "web", count: 1, days: [] }] }),
    system: sampleResource({ kind: "system", name: "web", spec: { node: "n1" } }),
  };
  await show(() => <RestorePanel row={row} choose={() => {}} repositories={[]} close={() => {}} />);
  await button("Stop, restore and start").click();
  await expect.element(page.getByRole("status")).toMatchTextContent("web was restored");
  expect(page.getByText("nothing has changed yet").query()).toBeNull();
  expect(button(/restore and start/).query()).toBeNull();
  expect(server.changes.length).toBe(1);
  await expectAccessible();
});
