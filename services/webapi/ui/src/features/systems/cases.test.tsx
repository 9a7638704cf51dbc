import { expect, test, vi } from "vitest";
import { page } from "vitest/browser";
import { useResource, useResources } from "../../api/resources";
import { systemStyle } from "../../lib/states";
import { button, expectAccessible, field, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer, refusal } from "../../testing/server";
import { Bulk } from "./Bulk";
import { ContainerLog } from "./ContainerLog";
import { Disc } from "./DeviceForms";
import { Hardware, Parts } from "./Hardware";

const SPEC = { node: "n1", cpus: 1, memory_bytes: 2 ** 28 };

type Draw = (system: NonNullable<ReturnType<typeof useResource<"system">>>) => React.ReactNode;

function Web({ draw }: { draw: Draw }) {
  const system = useResource("system", "web");
  return system && draw(system);
}

const showSystem = (draw: Draw) => show(() => <Web draw={draw} />);

test("W16: a container that exits at once keeps crashing, also in the moments in which it runs", async () => {
  const server = new FakeServer("admin");
  const put = (phase: string, since_ms: number) =>
    server.put(
      "system",
      "web",
      { ...SPEC, type: "container" },
      { n1: { state: "running", intent: "on", restarts: 4, phase, since_ms } },
    );
  put("running", Date.now());
  await showSystem((system) => systemStyle(system).word);
  await expect.element(page.getByText("Keeps crashing")).toBeVisible();
  put("running", Date.now() - 60_000);
  await expect.element(page.getByText("Running")).toBeVisible();
  put("restarting", Date.now() - 60_000);
  await expect.element(page.getByText("Keeps crashing")).toBeVisible();
});

test("W18: “Start with the node” has a row of its own", async () => {
  const server = new FakeServer("admin");
  server.put("system", "web", SPEC);
  await showSystem((system) => <Parts system={system} edit={() => {}} />);
  await page
    .getByRole("listitem")
    .filter({ hasText: "Start with the node" })
    .getByRole("button", { name: "Turn on" })
    .click();
  await expect.poll(() => server.changes).toMatchObject([{ method: "PATCH", body: { autostart: true } }]);
});

test("the disk of an application shows the size that it really has, and can be enlarged", async () => {
  const server = new FakeServer("admin");
  const disks = { data: { pool: "default", volume: "web-data", size_bytes: 2 ** 30, mount: "/data" } };
  const ungrown_disks = [{ name: "data", size_bytes: 2 ** 28, reason: "resize2fs: Permission denied" }];
  server.put(
    "system",
    "web",
    { ...SPEC, type: "container", disks, notes: { tags: { stack: "shop" } } },
    { n1: { state: "running", intent: "on", ungrown_disks } },
  );
  await showSystem((system) => <Hardware system={system} />);
  await expect.element(page.getByText("256 MiB in default, at /data")).toBeVisible();
  await expect.element(page.getByText("cannot grow")).toBeVisible();
  await button("Edit disk data").click();
  await field("Size").fill("2 GiB");
  await button("Grow by 1 GiB").click();
  await expect.poll(() => server.changes).toMatchObject([{ body: { disks: { data: { size_bytes: 2 ** 31 } } } }]);
});

test("W23: the log has older lines, and Download asks for all of it", async () => {
  const server = new FakeServer("admin");
  server.put("system", "web", { ...SPEC, type: "container" });
  const record = { time_us: 0, stream: "stdout", text: "line" };
  server.reads["/v1/systems/web/log"] = ({ query }) => ({
    records: Array(Math.min(Number(query.lines), 600)).fill(record),
  });
  const fetched = vi
    .spyOn(window, "fetch")
    .mockResolvedValue(Response.json({ detail: "n1 is offline" }, { status: 503 }));
  await showSystem((system) => <ContainerLog system={system} />);
  await button("Older lines").click();
  await expect.element(page.getByText("600 lines")).toBeInTheDocument();
  await button("Download").click();
  await expect.element(page.getByRole("alert")).toMatchTextContent("is offline");
  expect(fetched.mock.calls[0]?.[0]).toBe("/v1/systems/web/log/content");
});

test("W24: the ISO image of another node can be inserted", async () => {
  const server = new FakeServer("admin");
  server.put("system", "web", SPEC);
  server.put("image", "tools", { format: "iso", nodes: ["n2"] }, { n2: { state: "present" } });
  await showSystem((system) => <Disc system={system} close={() => {}} />);
  await button("Save").click();
  await expect.poll(() => server.changes).toMatchObject([{ body: { vm: { cd: ["tools"] } } }]);
});

test("W27: Edit changes a field of all selected systems, and each has its plan", async () => {
  const server = new FakeServer("admin");
  for (const name of ["db", "web"]) server.put("system", name, SPEC);
  server.plan = ({ path }) => {
    if (path.endsWith("db")) throw refusal("the quota is used up");
    return { ...EMPTY_PLAN, changes: [{ changes: [{ path: "memory_bytes" }], restart: ["memory"] }] };
  };
  await show(() => <Bulk systems={useResources("system").resources} clear={() => {}} />);
  await button("Edit").click();
  await field("Memory").fill("1 GiB");
  await expect.element(page.getByText("changes memory_bytes, after its next restart")).toBeVisible();
  await expect.element(page.getByText("The quota is used up")).toBeVisible();
  await expectAccessible();
  await button("Save").click();
  await expect.poll(() => server.changes.map(({ body }) => body)).toEqual(Array(2).fill({ memory_bytes: 2 ** 30 }));
});
