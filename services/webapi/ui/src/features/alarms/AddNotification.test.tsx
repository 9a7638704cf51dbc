import { expect, test, vi } from "vitest";
import { page } from "vitest/browser";
import { button, expectAccessible, field, show } from "../../testing/render";
import { FakeServer, refusal } from "../../testing/server";
import AddNotification from "./AddNotification";

test("W2: a mail is tested from every node, and its pipeline is on all nodes", async () => {
  const [server, close] = [new FakeServer("admin"), vi.fn()];
  const result = (node: string, reason = "") => ({ node, is_accepted: !reason, reason, took_ms: 40 });
  server.put("pipeline", "mail", {});
  server.change = () => ({ items: [result("n1"), result("n2", "554 rejected")] });
  await show(() => <AddNotification close={close} />);
  await button("Send test").click();
  await expect.element(page.getByText("Mail server is required.")).toBeVisible();
  await field("Send to").fill("ops@example.org");
  await field("Mail server").click();
  await field("Mail server").fill("relay");
  await field("User").fill("acp@example.org");
  await field("Password").fill("a/b");
  await field("Warnings").click();
  await button("Send test").click();
  await expect.element(page.getByText("n2 cannot send it")).toBeVisible();
  await expectAccessible();
  const receiver = { to: "smtp://acp%40example.org:a%2Fb@relay:587/ops@example.org", sender: "acp@example.org" };
  expect(document.body.textContent).not.toContain("a%2Fb");

  server.plan = () => Promise.reject(refusal("to: the port must be a number", { field: "/spec/to" }));
  await field("Port").fill("x");
  await expect.element(field("Port")).toHaveAttribute("aria-invalid", "true");
  expect(page.getByText("n2 cannot send it").query()).toBeNull();
  await field("Port").clear();
  await button("Save").click();
  await expect.poll(() => close.mock.calls.length).toBe(1);
  const spec = { inputs: ["alarm"], ...receiver, filter: "severity=error" };
  expect(server.changes.map(({ body }) => body)).toEqual([receiver, { name: "mail-2", spec }]);
});
