//! Everything that the API can change has a control. The expected operations and fields are read from `openapi.json`
//! itself, not with the code that the forms use.

import { expect, test, vi } from "vitest";
import text from "../../../openapi.json?raw";
import { type Operation, type Schema, titleOf } from "../../api/document";
import type { Kind } from "../../api/schema";
import { dialog, expectAccessible, show } from "../../testing/render";
import { FakeServer } from "../../testing/server";
import { ObjectsPage } from "./ObjectsPage";
import { ResourcePage } from "./ResourcePage";

/** Operations without a form, at most ten. */
const EXCEPTIONS: [id: RegExp, reason: string][] = [
  [/^replace/, "Edit changes the same fields with a patch"],
  [/^patchObject$/, "Edit uses the path of the kind"],
  [/^sendMessages$/, "programs send messages, not people"],
  [/^uploadImagePart$/, "the dialog “Import image” sends the parts of a file"],
  [/^uploadImportPart$/, "the dialog “Import a virtual machine” sends the parts of a file"],
  [/^uploadVolumePart$/, "the dialog “Upload volume” sends the parts of a file"],
  [/^uploadPackagePart$/, "a package for an upgrade is uploaded with acpctl"],
];

interface Described {
  operationId: string;
  parameters: { $ref?: string; name: string; in: string }[];
  requestBody?: { content: Record<string, { schema: Schema }> };
  "x-kind"?: Kind;
}
const DOCUMENT: {
  paths: Record<string, Record<string, Described>>;
  components: { schemas: Record<string, Schema>; parameters: Record<string, Described["parameters"][0]> };
} = JSON.parse(text);
const { schemas, parameters } = DOCUMENT.components;
const nameIn = (reference = "") => reference.split("/").pop()!;

const ALL = Object.entries(DOCUMENT.paths)
  .flatMap(([path, methods]) => Object.entries(methods).map(([method, one]) => ({ ...one, method, path })))
  .filter(({ method, operationId }) => method !== "get" && !operationId.endsWith("OfNode"));
const CHANGING = ALL.filter(({ operationId }) => !EXCEPTIONS.some(([id]) => id.test(operationId)));
type Changing = (typeof ALL)[0];

/** The writable fields of a schema. A star stands for each part. */
function fieldsOf(schema: Schema | undefined, pointer: string): string[] {
  if (!schema || schema.readOnly) return [];
  if (schema.$ref) return fieldsOf(schemas[nameIn(schema.$ref)], pointer);
  if (schema.oneOf) return schema.oneOf.flatMap((one) => (one.type === "null" ? [] : fieldsOf(one, pointer)));
  if (schema.properties)
    return Object.entries(schema.properties).flatMap(([name, one]) => fieldsOf(one, `${pointer}/${name}`));
  if (typeof schema.additionalProperties === "object") return fieldsOf(schema.additionalProperties, `${pointer}/*`);
  const ofItems = fieldsOf(schema.items, `${pointer}/*`).filter((one) => !one.endsWith("*"));
  return ofItems.length ? ofItems : schema.additionalProperties === false ? [] : [pointer];
}

/** These say how a request is executed, and the page sets them. */
const TECHNICAL = ["timeout_ms", "wait", "plan", "limit", "after", "if_version"];
const isOfObject = (one: Changing) => !!one["x-kind"] && one.path.includes("{");
const isCreation = (one: Changing) => one.operationId.toLowerCase() === `create${one["x-kind"]?.replace("-", "")}`;

function expectedFields(one: Changing): string[] {
  const all = one.parameters.map((parameter) => parameters[nameIn(parameter.$ref)] ?? parameter);
  const names = all
    .filter(({ name, in: place }) => place !== "header" && !TECHNICAL.includes(name))
    .map(({ name }) => name);
  // An object gives its name, and the server finds its node.
  const asked = isOfObject(one) || isCreation(one) ? names.slice(1).filter((name) => name !== "node") : names;
  const spec = Object.values(schemas).find((schema) => schema["x-kind"] === one["x-kind"]);
  const body = Object.values(one.requestBody?.content ?? {})[0]?.schema;
  return [
    ...asked.map((name) => `/${name}`),
    ...(one.method === "patch" ? fieldsOf(spec, "/spec") : fieldsOf(body, "")),
  ];
}

const all = <E extends HTMLElement>(selector: string) => [...document.querySelectorAll<E>(selector)];
const until = <T,>(check: () => T) => vi.waitUntil(check, { interval: 5, timeout: 15_000 });

/** Playwright's clicks would take a minute for all these dialogs. */
async function press(selector: string, label: string): Promise<void> {
  const isIt = (one: HTMLButtonElement) => (one.ariaLabel ?? one.textContent).trim() === label && !one.disabled;
  await vi.waitFor(() => expect(all<HTMLButtonElement>(selector).find(isIt), label).toBeDefined(), {
    interval: 5,
    timeout: 15_000,
  });
  all<HTMLButtonElement>(selector).find(isIt)?.click();
}

/** Opens everything that is folded, adds one part to each collection, and returns the fields that have a control. */
async function renderedFields(): Promise<string[]> {
  await until(() => all(".schema-form").length);
  for (;;) {
    const closed = all("details:not([open]), fieldset.parts:not(:has(.named-part))");
    if (!closed.length) break;
    for (const one of closed) {
      one.querySelector<HTMLElement>(":scope > :is(summary, button)")?.click();
      // React draws the result of a click before the next task.
      await Promise.resolve();
    }
    await until(() => closed.every((one) => one.querySelector(":scope > :is(div, fieldset)")));
  }
  const controls = all("[data-pointer]").filter((one) => one.querySelector("input, select, textarea"));
  return controls.map((one) => one.dataset.pointer!.replace(/\/0?(?=\/|$)/g, "/*"));
}

/** Checks the dialog that is open, and closes it. */
async function checkForm(operation: Changing, hasAxe: boolean): Promise<void> {
  const rendered = await renderedFields();
  const missing = expectedFields(operation).filter((pointer) => !rendered.includes(pointer));
  expect(missing, `fields of ${operation.operationId} without a control`).toEqual([]);
  if (hasAxe) await expectAccessible();
  await press(".form-foot button", "Cancel");
  await until(() => !dialog.query());
}

const label = ({ operationId }: Changing, kind?: Kind) => titleOf({ id: operationId } as Operation, kind);
const KINDS = Object.values(schemas).flatMap((schema) => schema["x-kind"] ?? []);

test.each(KINDS)("W31: every operation and field of the kind %s has a control", async (kind) => {
  new FakeServer("admin").put(kind, "one", {});
  await show(ResourcePage, { url: `/objects/${kind}`, route: "/objects/$kind", isQuick: true });
  await until(() => all("table.objects").length);
  for (const operation of CHANGING.filter((one) => one["x-kind"] === kind && (isOfObject(one) || isCreation(one)))) {
    if (isCreation(operation)) await press("main button", `New ${kind}`);
    else if (operation.method === "patch") await press("table button", "Edit");
    else {
      await press("table button", "More");
      await press("[role=menuitem]", label(operation, kind));
    }
    // These have all types of controls. Axe would take ten seconds for a system.
    await checkForm(operation, /^create(Pipeline|Repository|Window)$/.test(operation.operationId));
  }
});

test("every other operation has a form", async () => {
  new FakeServer("admin");
  await show(ObjectsPage, { isQuick: true });
  await until(() => all(".kinds").length);
  await expectAccessible();
  expect(all(".kinds a").length).toBe(KINDS.length);
  for (const operation of CHANGING.filter((one) => !isOfObject(one) && !isCreation(one))) {
    await press("main button", label(operation));
    await checkForm(operation, false);
  }
});

test("the exceptions are few and needed, and the document has what the tests above rely on", () => {
  expect(EXCEPTIONS.length).toBeLessThanOrEqual(10);
  expect(EXCEPTIONS.filter(([id]) => !ALL.some(({ operationId }) => id.test(operationId)))).toEqual([]);
  expect(CHANGING.filter((one) => one["x-kind"] && !KINDS.includes(one["x-kind"]))).toEqual([]);
  expect([KINDS.length > 25, CHANGING.length > 150]).toEqual([true, true]);
  const system = CHANGING.find(({ operationId }) => operationId === "patchSystem")!;
  expect(expectedFields(system)).toEqual(
    expect.arrayContaining(["/spec/nics/*/forwards/*", "/spec/vm/cloud_init/keys"]),
  );
});
