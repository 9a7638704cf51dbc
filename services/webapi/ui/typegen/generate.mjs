//! Writes what the pages need of `openapi.json` to `dist`: the types, a table of verbs, and the document for forms.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";
import ts from "typescript";

const SOURCE = new URL("../openapi.json", import.meta.url);
const write = (name, text) => writeFileSync(new URL(`dist/${name}`, import.meta.url), text);
const keyword = (kind) => ts.factory.createKeywordTypeNode(kind);
mkdirSync(new URL("dist", import.meta.url), { recursive: true });

function transform(schema) {
  // Only requests can give a size as a text with a unit, and the pages never do.
  if (String(schema.type) === "integer,string") return keyword(ts.SyntaxKind.NumberKeyword);
  // The default, `Record<string, never>`, would allow reading a field of any name.
  if (schema.type === "object" && !schema.properties && !schema.additionalProperties)
    return keyword(ts.SyntaxKind.ObjectKeyword);
}

const options = { transform, rootTypes: true, rootTypesNoSchemaPrefix: true, rootTypesKeepCasing: true };
write("schema.d.ts", astToString(await openapiTS(SOURCE, { ...options, defaultNonNullable: false })));

const { paths, components } = JSON.parse(readFileSync(SOURCE, "utf8"));
const nameOf = ({ $ref }) => $ref.split("/").pop();

/** Parameters that forms do not ask for. */
const TECHNICAL = ["timeout_ms", "wait", "plan", "limit", "after", "if_version"];

/** Converts an operation to the type `Operation` of `src/api/document.ts`. */
function summarize(path, method, operation) {
  const parameters = operation.parameters.map((one) => (one.$ref ? components.parameters[nameOf(one)] : one));
  const [mediaType, content] = Object.entries(operation.requestBody?.content ?? {})[0] ?? [];
  return {
    id: operation.operationId,
    method: method.toUpperCase(),
    path,
    tag: operation.tags[0],
    about: `${operation.summary} ${operation.description.replace(/Needs a key of scope \w+\.$/, "")}`.trim(),
    scope: operation["x-scope"],
    kind: operation["x-kind"],
    command: operation["x-command"] ?? "",
    words: operation["x-arguments"] ?? [],
    pathFields: operation["x-path-fields"],
    needsQuorum: operation["x-needs-quorum"],
    isJob: operation["x-job"] ?? "202" in operation.responses,
    hasPlan: parameters.some(({ name }) => name === "plan"),
    isUpload: !!mediaType && !mediaType.endsWith("json"),
    parameters: parameters
      .filter((one) => one.in !== "header" && !TECHNICAL.includes(one.name))
      .map(({ name, description, schema }) => ({ name, description, type: schema.type, enum: schema.enum })),
    body: content?.schema,
  };
}

// Only the first path of an operation that changes something has a scope.
const operations = Object.entries(paths).flatMap(([path, methods]) =>
  Object.entries(methods).flatMap(([method, one]) => (one["x-scope"] ? [summarize(path, method, one)] : [])),
);

// The first load contains this file, so it is kept small.
const verbs = operations
  .filter(({ pathFields }) => pathFields)
  .map(({ id, method, path, scope, command, words, isJob, pathFields }) => {
    const withFields = path.replace(/\{(\w+)\}/g, (_, name) => `{${pathFields[name]}}`);
    return [id, { method, path: withFields, scope, command, words, isJob }];
  });
const local = operations.filter((one) => !one.needsQuorum).map(({ path }) => path.replace(/\{\w+\}/g, "*"));
const declared = operations.map(({ id, scope, isJob }) => [id, { scope, isJob }]);
write(
  "verbs.ts",
  `export const VERBS = ${JSON.stringify(Object.fromEntries(verbs), null, 1)} as const;\n` +
    `export const DECLARATIONS = ${JSON.stringify(Object.fromEntries(declared))} as const;\n` +
    `export const PATHS_WITHOUT_QUORUM = ${JSON.stringify(local)};\n`,
);

const schemas = {};
/** Adds the schemas that a value refers to. */
function collect(value) {
  if (value === null || typeof value !== "object") return;
  if (value.$ref && !schemas[nameOf(value)]) {
    schemas[nameOf(value)] = components.schemas[nameOf(value)];
    collect(schemas[nameOf(value)]);
  }
  Object.values(value).forEach(collect);
}
collect(operations);
collect(Object.keys(components.schemas).flatMap((name) => (components.schemas[name]["x-kind"] ? { $ref: name } : [])));
write("document.json", JSON.stringify({ operations, schemas }));
