import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { expectAccessible, show } from "../../testing/render";
import { FakeServer } from "../../testing/server";
import { Selftest } from "./Selftest";

test("the last selftest shows its failure first, with the remedy, and a skipped check as skipped", async () => {
  const server = new FakeServer("admin");
  const job = { verb: "selftest", state: "failed", started_ms: Date.now() };
  server.put("job", "old", {}, { n1: { ...job, started_ms: 1 } });
  server.put("job", "new", {}, { n1: job });
  const checks = [
    { name: "boot", node: "n1", result: "pass", detail: "booted in 2 s" },
    { name: "backup", node: "n1", result: "skip", detail: "there is no repository" },
    { name: "network", node: "n2", result: "fail", detail: "no address: restart dnsmasq" },
  ];
  server.reads["/v1/jobs/job-new"] = () => ({ ...job, error: { message: "checks have failed" }, result: { checks } });
  await show(() => <Selftest />);
  await expect.element(page.getByRole("listitem").first()).toMatchTextContent("Failed: no address: restart dnsmasq");
  await expect.element(page.getByRole("listitem").nth(1)).toMatchTextContent("Skipped: there is no repository");
  await expectAccessible();
});
