import { expect, test } from "vitest";
import { parse } from "yaml";
import { applicationOf, composeOf, sourceOf, variablesIn } from "./compose";

test("the fields of an image become a compose file in which nothing is replaced", () => {
  const fields = {
    image: "host:5000/team/My_App:1",
    ports: ["80", "22:22"],
    volumes: ["/var/www"],
    environment: { A: "pa$s", B: "no" },
  };
  expect(parse(composeOf(fields), { version: "1.1" })).toEqual({
    services: {
      "my-app": {
        image: fields.image,
        restart: "unless-stopped",
        ports: ["80:80", "22:22"],
        volumes: ["var-www:/var/www"],
        environment: { A: "pa$$s", B: "no" },
      },
    },
    volumes: { "var-www": {} },
  });
});

test.each([
  [["html:/var/www"], ["html:/var/www"]],
  [["./My Site:/var/www:ro"], ["my-site:/var/www:ro"]],
  [[" /var/www:ro "], ["var-www:/var/www:ro"]],
  [
    ["/a/b", "/a-b"],
    ["a-b:/a/b", "a-b-2:/a-b"],
  ],
])("the data %j is mounted at its directory in the container", (volumes, mounts) => {
  const project = parse(composeOf({ image: "web", volumes }));
  expect(project.services.web.volumes).toEqual(mounts);
  expect(Object.keys(project.volumes)).toEqual(mounts.map((mount) => mount.split(":")[0]));
});

test("variables are found with their defaults, but not in comments or after two dollar signs", () => {
  const text = "a: $A $$B {C:-1} {D:?} {E-1} {E}\n # $F".replaceAll("{", "$$$&");
  expect(Object.fromEntries(variablesIn(text))).toEqual({ A: false, C: true, D: false, E: false });
});

test("a stored source gives the same source again", () => {
  const asked = ["/application/a.conf", "/application/data"];
  const source = sourceOf({
    text: "./a.conf ./data $A",
    variables: { A: "1", GONE: "2" },
    asked,
    files: { [asked[0]!]: "x" },
  });
  expect(source.variables).toEqual({ A: "1" });
  expect(sourceOf(applicationOf(JSON.stringify(source))!)).toEqual(source);
  expect(applicationOf("***")).toBeUndefined();
});

test("a stored source grants nothing to whoever edits it", () => {
  const stored = JSON.stringify({ ...sourceOf({ text: "a" }), grant: true, accept: true });
  expect(sourceOf(applicationOf(stored)!, false)).toMatchObject({ grant: undefined, accept: undefined, copy: false });
  expect(applicationOf("{")).toBeUndefined();
  expect(applicationOf(JSON.stringify({ files: { "/srv/shop/compose.yaml": { text: "a" } } }))).toBeUndefined();
});
