import { useState } from "react";
import { expect, test } from "vitest";
import { page, userEvent } from "vitest/browser";
import type { Kind } from "../api/schema";
import { stepsNow } from "../lib/script";
import { button, dialog, expectAccessible, field, show } from "../testing/render";
import { EMPTY_PLAN, FakeServer, refusal } from "../testing/server";
import { ask, FormButton } from "./FormDialog";
import { ObjectForm } from "./ObjectForm";
import { SchemaDialog } from "./SchemaForm";

function Opener({ kind, name }: { kind: Kind; name?: string }) {
  const [isOpen, setOpen] = useState(true);
  const close = () => setOpen(false);
  return isOpen ? (
    <SchemaDialog title={kind} close={close}>
      <ObjectForm kind={kind} uid={name && `${kind}-${name}`} close={close} />
    </SchemaDialog>
  ) : (
    <button type="button" onClick={() => setOpen(true)}>
      Open
    </button>
  );
}
const open = (kind: Kind, name?: string) => show(() => <Opener kind={kind} name={name} />);
const bodies = (server: FakeServer) => server.changes.map((one) => one.body);
const clickBeside = () =>
  userEvent.click(document.querySelector(".mantine-Modal-overlay")!, { position: { x: 5, y: 5 } });
const view = (name: string) => dialog.getByText(name, { exact: true }).click();

test("defaults are shown as values, and only changes are sent", async () => {
  const server = new FakeServer("admin");
  await open("window");
  await expect.element(field("Name")).toHaveFocus();
  await expect.element(field("Duration")).toHaveValue("4h");
  await button("Create").click();
  await expect.element(field("Name")).toHaveAttribute("aria-invalid", "true");
  await field("Name").fill("night");
  await field("Time of day").fill("02:00");
  await field("reboots").click();
  await button("Create").click();
  await expect.poll(() => bodies(server)).toEqual([{ name: "night", spec: { at: "02:00", tasks: ["reboots"] } }]);
});

test("an error of the plan appears at its field, also a folded one, and the button focuses it", async () => {
  const server = new FakeServer("admin");
  server.plan = server.change = () => {
    throw refusal("the MTU is too small", { field: "/spec/mtu" });
  };
  await open("network");
  await field("Name").fill("lan");
  await expect.element(field("MTU")).toHaveAccessibleDescription(/The MTU is too small/);
  await expect.element(field("Name")).toHaveFocus();
  await button("Create").click();
  await expect.element(field("MTU")).toHaveFocus();
  await expectAccessible();
});

test("an error without a control appears at the top", async () => {
  new FakeServer("admin").plan = () => {
    throw refusal("no node has room", { field: "/spec/nonsense" });
  };
  await open("zone");
  await field("Name").fill("lan");
  await expect.element(page.getByRole("alert")).toMatchTextContent("No node has room");
});

test("each obstacle of a plan appears at its field", async () => {
  const obstacles = [
    { message: "the name is taken", field: "/name" },
    { message: "the domain belongs to another zone", field: "/spec/domain" },
  ];
  new FakeServer("admin").plan = () => Promise.reject(refusal("refused", { plan: { ...EMPTY_PLAN, obstacles } }));
  await open("zone");
  await field("Name").fill("lan");
  await expect.element(field("Name")).toHaveAccessibleDescription("The name is taken");
  await expect.element(field("Domain")).toHaveAccessibleDescription(/The domain belongs to another zone/);
});

test("a late plan for an older input is dropped", async () => {
  const server = new FakeServer("admin");
  const slow = Promise.withResolvers();
  const asked: unknown[] = [];
  server.plan = ({ body }) => (asked.push(body) === 1 ? slow.promise : { ...EMPTY_PLAN, effects: ["new plan"] });
  await open("zone");
  await field("Name").fill("old");
  await expect.poll(() => asked.length).toBe(1);
  await field("Name").fill("new");
  await expect.element(dialog).toMatchTextContent("New plan.");
  slow.resolve({ ...EMPTY_PLAN, effects: ["old plan"] });
  await field("Name").click();
  await expect.element(dialog).toMatchTextContent("New plan.");
});

test("without a plan the form says so, and can be sent", async () => {
  const server = new FakeServer("admin");
  server.plan = () => Promise.reject(refusal("no controller responds", { status: 503 }));
  await open("zone");
  await field("Name").fill("lan");
  await expect.element(dialog).toMatchTextContent("could not be checked: no controller responds");
  await button("Create").click();
  await expect.element(dialog).not.toBeInTheDocument();
});

test("the watch event before the response changes nothing", async () => {
  const server = new FakeServer("admin");
  const response = Promise.withResolvers();
  server.put("zone", "lan", { domain: "a" });
  server.change = () => response.promise;
  await show(() => <Opener kind="zone" name="lan" />);
  await field("Domain").fill("B");
  await button("Save").click();
  server.put("zone", "lan", { domain: "b" });
  await expect.element(button("Working")).toBeDisabled();
  response.resolve({});
  await expect.element(dialog).not.toBeInTheDocument();
  expect(bodies(server)).toEqual([{ domain: "B" }]);
});

test("changes by others are kept, and one of the same field has to be confirmed", async () => {
  const server = new FakeServer("admin");
  server.put("zone", "lan", { domain: "a" });
  await open("zone", "lan");
  await field("Domain").fill("mine");
  server.put("zone", "lan", { domain: "theirs", public: true });
  await expect.element(page.getByRole("alert")).toMatchTextContent("Somebody else has changed domain too.");
  await button("Save").click();
  await button("Keep my values").click();
  await expect.element(field("Public")).toBeChecked();
  await button("Save").click();
  await expect.poll(() => bodies(server)).toEqual([{ domain: "mine" }]);
  expect(server.changes[0]?.query.if_version).toBe(String(server.version));
});

test("W21: the input survives a click beside the dialog and Esc, but not Cancel", async () => {
  new FakeServer("admin");
  await open("zone");
  await field("Name").fill("half-typed");
  await clickBeside();
  await field("Name").click();
  await userEvent.keyboard("{Escape}");
  await button("Open").click();
  await expect.element(field("Name")).toHaveValue("half-typed");
  await button("Cancel").click();
  await button("Open").click();
  await expect.element(field("Name")).toHaveValue("");
});

test("W21: a click beside a dialog with its own fields does not close it either", async () => {
  new FakeServer("admin");
  await show(() => (
    <FormButton question={ask({ title: "Ask", fields: { name: { label: "Name" } }, make: () => "" })} />
  ));
  await button("Ask").click();
  await field("Name").fill("half-typed");
  await clickBeside();
  await expect.element(field("Name")).toHaveValue("half-typed");
});

test("W22: a secret is hidden until “Show”, also in the command, in YAML and in the script", async () => {
  const server = new FakeServer("admin");
  server.put("registry", "own", { host: "a" });
  await open("registry", "own");
  await field("Password").fill("hunter2");
  await expect.element(field("Password")).toHaveAttribute("type", "password");
  await button("Show").click();
  await expect.element(field("Password")).toHaveAttribute("type", "text");
  await view("YAML");
  const editor = page.getByRole("textbox", { name: "YAML" });
  await expect.element(editor).toMatchTextContent('password: "***"');
  await expect.element(dialog).not.toMatchTextContent("hunter2");
  await editor.fill('spec: { host: b, password: "***" }');
  await button("Save").click();
  await expect.poll(() => bodies(server)).toEqual([{ host: "b", password: "hunter2" }]);
  await expect.element(dialog).not.toBeInTheDocument();
  expect(stepsNow()).toEqual([]);
});

test("YAML and the form show the same input, and errors are marked at their lines", async () => {
  const server = new FakeServer("admin");
  server.plan = () => Promise.reject(refusal("too small", { field: "/spec/size_bytes" }));
  await open("share");
  await field("Name").fill("files");
  await field("Size").fill("1 KiB");
  await view("YAML");
  const editor = page.getByRole("textbox", { name: "YAML" });
  await expect.element(editor).toMatchTextContent("size_bytes: 1024");
  await expect.poll(() => document.querySelector(".cm-lintRange-error")?.textContent).toBe("size_bytes");
  await expectAccessible();
  await editor.fill("name: [");
  await view("Form");
  await expect.element(page.getByRole("alert")).toMatchTextContent("Invalid YAML");
  await editor.fill("{ name: other, spec: { size_bytes: 2048 } }");
  await view("Form");
  await expect.element(field("Size")).toHaveValue("2 KiB");
});

test("a key of YAML that the request would not contain is an error", async () => {
  const server = new FakeServer("admin");
  server.put("registry", "own", { host: "a" });
  await open("registry", "own");
  await view("YAML");
  await page.getByRole("textbox", { name: "YAML" }).fill("{ spec: { host: b }, user: me }");
  await button("Save").click();
  await expect.element(page.getByRole("alert")).toMatchTextContent("user is no field at this level");
  expect(bodies(server)).toEqual([]);
});

test("a reference searches all objects, and can create a new one", async () => {
  const server = new FakeServer("admin");
  for (let number = 1; number <= 1_001; number++) server.put("pool", `pool-${number}`, {});
  await open("share");
  await field("Name").fill("files");
  await field("Pool").fill("-1001");
  await page.getByRole("option", { name: "pool-1001" }).click();
  await expect.element(field("Pool")).toHaveValue("pool-1001");
  await button("New…").click();
  await page.getByRole("textbox", { name: "Name" }).fill("fast");
  await button("Create").click();
  await expect.element(field("Pool")).toHaveValue("fast");
  await button("Create").click();
  await expect.poll(() => bodies(server).at(-1)).toEqual({ name: "files", spec: { pool: "fast" } });
});

test("a part keeps its values while it has the name of another, and a list takes an unfinished text", async () => {
  const server = new FakeServer("admin");
  server.put("firewall", "web", { rules: { ssh: { port: 22 } } });
  await open("firewall", "web");
  await button("Add to Rules").click();
  await page.getByLabelText("Port", { exact: true }).last().fill("2222");
  await userEvent.type(page.getByLabelText("Name", { exact: true }).last(), "ssh2");
  await field("Nodes").fill("n1");
  await button("Save").click();
  await expect.poll(() => bodies(server)).toEqual([{ rules: { ssh2: { port: "2222" } }, nodes: ["n1"] }]);
});
