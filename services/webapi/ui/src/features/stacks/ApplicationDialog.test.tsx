import { expect, test } from "vitest";
import { page } from "vitest/browser";
import type { UpStackRequest } from "../../api/schema";
import { button, expectAccessible, field, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer, refusal } from "../../testing/server";
import ApplicationDialog from "./ApplicationDialog";

test("W6: the variables and the missing files of a compose file become fields", async () => {
  const [server, path] = [new FakeServer("write"), "/application/site.conf"];
  const plan = { ...EMPTY_PLAN, obstacles: [{ message: "a file is missing" }], details: { needs: { files: [path] } } };
  server.plan = ({ body }) =>
    (body as UpStackRequest).source.files?.[path] ? EMPTY_PLAN : Promise.reject(refusal("no", { plan }));
  const router = await show(() => <ApplicationDialog close={() => {}} />);
  await page.getByRole("tab", { name: "Compose file" }).click();
  await field("compose.yaml").fill("name: blog\nservices: {a: {image: $IMAGE, volumes: [./site.conf:/a]}}");
  await field("IMAGE").fill("nginx");
  await field("./site.conf").fill("listen 80");
  await expectAccessible();
  await button("Deploy").click();
  await expect.poll(() => router.state.location.pathname).toBe("/applications/blog");
  const source = { variables: { IMAGE: "nginx" }, files: { [path]: { text: "listen 80" } } };
  expect(server.changes).toMatchObject([{ path: "/v1/stacks/blog/up", body: { is_new: true, source } }]);
});

test("a refused pull offers the form for the login of its registry", async () => {
  const server = new FakeServer("admin");
  server.change = () =>
    Promise.reject(refusal("ghcr.io requires a login: acpctl registry create NAME --host ghcr.io --user USER"));
  await show(() => <ApplicationDialog close={() => {}} />);
  await page.getByRole("tab", { name: "Image" }).click();
  await field("Image").fill("ghcr.io/a/b");
  await button("Deploy").click();
  await button("New registry").click();
  await expect.element(field("Host")).toHaveValue("ghcr.io");
});

test("an error in a compose file leads to its line", async () => {
  new FakeServer("write").plan = () =>
    Promise.reject(refusal("go-yaml load error in parser at L2.C7: did not find expected node content"));
  await show(() => <ApplicationDialog close={() => {}} />);
  await page.getByRole("tab", { name: "Compose file" }).click();
  await field("compose.yaml").fill("services:\n  a: [\n# end");
  await button("Go to line 2").click();
  const { value, selectionStart, selectionEnd } = field("compose.yaml").element() as HTMLTextAreaElement;
  expect(value.slice(selectionStart, selectionEnd)).toBe("  a: [");
  await button("Cancel").click();
});
