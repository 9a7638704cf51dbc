import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { button, show } from "../../testing/render";
import { FakeServer } from "../../testing/server";
import NodeDevices from "./NodeDevices";

test("a device is added to a mapping, which keeps its other devices", async () => {
  const server = new FakeServer("admin");
  server.put("device", "pci-2", {}, { n1: { class: "pci", state: "available" } });
  server.put("mapping", "gpu", { devices: { n1: ["pci-1"], n2: ["pci-1"] } });
  await show(() => <NodeDevices node="n1" />);
  await button("Add to mapping").click();
  await page.getByRole("menuitem", { name: "Add to gpu" }).click();
  await button("Save").click();
  await expect.poll(() => server.changes.map(({ body }) => body)).toEqual([{ devices: { n1: ["pci-1", "pci-2"] } }]);
});
