import { expect, test } from "vitest";
import { page } from "vitest/browser";
import type { Resource } from "../../api/resource";
import type { UpStackRequest } from "../../api/schema";
import { button, expectAccessible, field, show } from "../../testing/render";
import { EMPTY_PLAN, FakeServer, refusal } from "../../testing/server";
import ApplicationDialog from "./ApplicationDialog";
import { sourceOf } from "./compose";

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

const TEXT = "services: {a: {image: nginx, command: [$PORT, $TITLE]}}";

/** Opens the dialog for a stack. Returns the server, and a function with which somebody else sets its variables. */
async function edit(name: string) {
  const server = new FakeServer("write");
  const specOf = (variables: Record<string, string>) => ({
    source: JSON.stringify(sourceOf({ text: TEXT, variables })),
  });
  server.put("stack", name, specOf({}));
  const stack = { uid: `stack-${name}`, name, version: server.version, spec: specOf({}) } as Resource<"stack">;
  await show(() => <ApplicationDialog stack={stack} close={() => {}} />);
  return { server, change: (variables: Record<string, string>) => server.put("stack", name, specOf(variables)) };
}

test("an edit keeps what somebody else has changed meanwhile", async () => {
  const { server, change } = await edit("shop");
  await field("PORT").fill("81");
  change({ TITLE: "Sale" });
  await expect.element(field("TITLE")).toHaveValue("Sale");
  await button("Deploy").click();
  const body = { if_version: server.version, source: { variables: { PORT: "81", TITLE: "Sale" } } };
  await expect.poll(() => server.changes).toMatchObject([{ body }]);
});

test("an edit asks before it replaces another person's value", async () => {
  const { server, change } = await edit("wiki");
  await field("PORT").fill("81");
  change({ PORT: "82" });
  await expect.element(page.getByText(/Somebody else has changed PORT too/)).toBeVisible();
  await button("Deploy").click();
  await button("Keep my values").click();
  await button("Deploy").click();
  await expect.poll(() => server.changes).toMatchObject([{ body: { source: { variables: { PORT: "81" } } } }]);
});

test("the error of a deployment stays, although the stack has stored its source", async () => {
  const { server, change } = await edit("blog");
  server.change = () => {
    change({ PORT: "81" });
    return Promise.reject(refusal("blog-a does not work"));
  };
  await field("PORT").fill("81");
  await button("Deploy").click();
  await expect.element(page.getByText(/blog-a does not work/i)).toBeVisible();
});
