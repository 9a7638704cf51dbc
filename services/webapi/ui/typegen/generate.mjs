//! Writes `dist/schema.d.ts`, the types of `openapi.json`. The pages import them through `src/api/schema.ts`.

import { mkdirSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";
import ts from "typescript";

const keyword = (kind) => ts.factory.createKeywordTypeNode(kind);

function transform(schema) {
  // Only requests can give a size as a text with a unit, and the pages never do.
  if (String(schema.type) === "integer,string") return keyword(ts.SyntaxKind.NumberKeyword);
  // The default, `Record<string, never>`, would allow reading a field of any name.
  if (schema.type === "object" && !schema.properties && !schema.additionalProperties)
    return keyword(ts.SyntaxKind.ObjectKeyword);
}

const options = { transform, rootTypes: true, rootTypesNoSchemaPrefix: true, rootTypesKeepCasing: true };
const types = await openapiTS(new URL("../openapi.json", import.meta.url), { ...options, defaultNonNullable: false });
mkdirSync(new URL("dist", import.meta.url), { recursive: true });
writeFileSync(new URL("dist/schema.d.ts", import.meta.url), astToString(types));
