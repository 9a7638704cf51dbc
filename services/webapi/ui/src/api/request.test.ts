import { expect, test } from "vitest";
import { act } from "./action";
import { change, create, declare } from "./actions";
import { post, url } from "./request";
import { sampleResource } from "./samples";

test("parameters go into the path and the query", () => {
  expect(url("/v1/nodes/{node}/services/{unit}/log", { node: "n1", unit: "a/b", lines: 5, log: undefined })).toBe(
    "/v1/nodes/n1/services/a%2Fb/log?lines=5",
  );
});

// `npm run types` fails if one of these lines compiles.
test("fields that the API lacks are type errors, also in variables and spreads", () => {
  const web = sampleResource({ kind: "system", name: "web", spec: {} });
  const fields = { cpus: 2, colour: "red" };
  const disk = { pool: "fast", colour: "red" };
  const body = { to: "n2", colour: "red" };
  // @ts-expect-error
  change(web, fields);
  // @ts-expect-error
  change(web, { disks: { [web.name]: { ...disk } } });
  // @ts-expect-error
  change(web, { cpus: 2, ...(web.name ? { colour: "red" } : {}) });
  // @ts-expect-error
  create("system", "web", fields);
  // @ts-expect-error
  declare("system", "web", { ...fields }, web);
  // @ts-expect-error
  post("/v1/systems/{name}/move", { name: "web" }, body);
  // @ts-expect-error
  url("/v1/nodes", { colour: "red" });
  // @ts-expect-error
  act("moveSystem", "Move", { name: "web", ...body });
  // @ts-expect-error
  expect(web.spec.colour).toBeUndefined();
});
