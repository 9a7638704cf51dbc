import { expect, test } from "vitest";
import { page } from "vitest/browser";
import { sample } from "../../api/samples";
import type { Node, Remedy } from "../../api/schema";
import { Remedies } from "../../components/Remedies";
import { button, expectAccessible, field, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer } from "../../testing/server";
import Recover from "./Recover";

const member = sample<Node>({ name: "n2", uid: "n2", verdict: "offline", for_ms: 60_000 });

function site(): FakeServer {
  const server = new FakeServer("admin");
  const source = { repository: "nas", taken_ms: Date.now() - 12 * 3_600_000 };
  const rows = ["db", "erp"].map((name) => ({ name, source, target: "n3", start: true, problem: "" }));
  const systems = [...rows, { name: "ci", start: false, problem: "it has no replica and no backup" }];
  for (const { name } of systems) server.put("system", name, { node: "n2", memory_bytes: 1024 });
  server.plan = () => ({ ...EMPTY_PLAN, details: { systems } });
  return server;
}

test("W1: only the selected systems are recovered, and only after the confirmation", async () => {
  const server = site();
  await show(() => <Recover member={member} />);
  await expect
    .element(page.getByRole("heading", { level: 1 }))
    .toMatchTextContent("2 of its 3 systems can be recovered");
  await expect.element(page.getByRole("listitem", { name: "db" })).toMatchTextContent("the last 12 h");
  await expect.element(button("Recover 2 systems")).toBeDisabled();
  await expectAccessible();
  await field("Recover erp").click();
  await field("n2 is switched off or disconnected").click();
  await button("Recover 1 system").click();
  await expect.poll(() => server.changes).toMatchObject([{ path: "/v1/nodes/n2/recover", body: { systems: "db" } }]);
});

test("a system that the last job could not recover has its reason, and is tried again alone", async () => {
  const server = site();
  const job = { verb: "node-recover", object_name: "n2", state: "failed", started_ms: Date.now() };
  server.put("job", "1", {}, { n1: job });
  server.reads["/v1/jobs/job-1"] = () => ({
    ...job,
    result: { failed: { erp: "the pool is full" }, recovered: { web: "runs on n1" } },
  });
  await show(() => <Recover member={member} />);
  await expect.element(page.getByRole("listitem", { name: "erp" })).toMatchTextContent("The pool is full");
  await expect.element(page.getByRole("region", { name: "Result" })).toMatchTextContent("web runs on n1");
  await field("n2 is switched off or disconnected").click();
  await button("Retry").click();
  await expect.poll(() => server.changes).toMatchObject([{ body: { systems: "erp" } }]);
});

test("W8: the remedy of a dead node leads to its page, and parking is never the primary button", async () => {
  new FakeServer("admin");
  const remedy = (label: string, operation: string, risk: Remedy["risk"]): Remedy[] => [
    {
      type: "call",
      label,
      operation,
      risk,
      command: label,
      method: "POST",
      path: `/v1/nodes/n2/${label.toLowerCase()}`,
    },
  ];
  await show(() => (
    <>
      <Remedies remedies={remedy("Recover", "recoverNode", "destructive")} isUrgent />
      <Remedies remedies={remedy("Park", "parkNode", "disruptive")} isUrgent />
    </>
  ));
  await expect.element(page.getByRole("link", { name: "Recover" })).toHaveAttribute("href", "/nodes/n2");
  await expect.element(button("Park")).not.toHaveClass("pri");
});
