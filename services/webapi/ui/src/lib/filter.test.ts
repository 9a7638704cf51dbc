import { expect, test } from "vitest";
import { sampleResource } from "../api/samples";
import { type Fields, matches, parse, suggest, wrong } from "./filter";
import { fieldNames, fieldsOf } from "./systemFields";

const GIB = 1024 ** 3;
const systems: Fields[] = [
  { name: "web-1", state: "running", node: "n1", memory: 2 * GIB, network: ["lan", "dmz"] },
  { name: "web-2", state: "stopped", node: "n2", memory: GIB, network: ["lan"] },
  { name: "db-1", state: ["down", "failed"], node: "n2", memory: GIB / 2, network: [] },
];
const named = (filter: string) => systems.filter((one) => matches(parse(filter), one)).map((one) => one.name);

test("all conditions have to hold, and one of the values of each", () => {
  expect(named("")).toEqual(["web-1", "web-2", "db-1"]);
  expect(named("web-*")).toEqual(["web-1", "web-2"]);
  expect(named("web-* state=running,down")).toEqual(["web-1"]);
  expect(named("state=failed")).toEqual(["db-1"]);
  expect(named("node!=n1 web-*,db-*")).toEqual(["web-2", "db-1"]);
  expect(named("network!=lan")).toEqual(["db-1"]);
  expect(named("memory>=1GiB")).toEqual(["web-1", "web-2"]);
  expect(named("memory=1GiB")).toEqual(["web-2"]);
  expect(named("memory<1024M")).toEqual(["db-1"]);
});

test("a name's characters are no pattern but the star", () => {
  expect(named("web.1")).toEqual([]);
  expect(named("w*-(")).toEqual([]);
});

test("a bare word is looked for in names, addresses, images and tags", () => {
  const all: Fields[] = [
    ...systems,
    { name: "intraweb" },
    { name: "shop", image: ["web-base"] },
    { name: "mail", address: ["10.0.0.7"] },
    { name: "api", tag: ["Web"] },
  ];
  const found = (filter: string) => all.filter((one) => matches(parse(filter), one)).map((one) => one.name);
  expect(found("web")).toEqual(["web-1", "web-2", "intraweb", "shop", "api"]);
  expect(found("0.0.7")).toEqual(["mail"]);
  expect(found("name=web")).toEqual([]);
  expect(found("web,mail state=running")).toEqual(["web-1"]);
});

test("tags are found by name, by value and by any part", () => {
  const shop = sampleResource({
    kind: "system",
    name: "shop",
    uid: "s",
    spec: { notes: { tags: { prod: "", rack: "12", state: "old" } } },
  });
  const holds = (filter: string) => matches(parse(filter), fieldsOf(shop, new Set()));
  expect(
    ["prod", "ro", "rack=1", "tag=prod,test", "tag!=old", "rack>=10", "rack=12", "tag.state=old"].filter(
      (filter) => !holds(filter),
    ),
  ).toEqual(["rack=1"]);
  expect(["tag=pro", "rack>=13", "prod=x", "state=old"].filter(holds)).toEqual([]);
  const mistake = (filter: string) => wrong(parse(filter), fieldNames([shop], parse(filter)));
  expect([mistake("rack>=10"), mistake("colour=red")?.split(".")[0]]).toEqual([undefined, "Unknown field colour"]);
});

test("mistakes are described", () => {
  const known = ["name", "state", "memory"];
  expect(wrong(parse("state=running web-*"), known)).toBeUndefined();
  expect(wrong(parse("stat=running"), known)).toContain("Unknown field stat");
  expect(wrong(parse("state="), known)).toContain("has no value");
  expect(wrong(parse("memory>=much"), known)).toContain("not a number or size");
});

test("each suggestion says how many it leaves", () => {
  expect(suggest("web-* node!=", systems, [])).toEqual([
    { text: "web-* node!=n1", label: "n1", leaves: 1 },
    { text: "web-* node!=n2", label: "n2", leaves: 1 },
  ]);
  expect(suggest("st", systems, ["name", "state"])).toEqual([{ text: "state=", label: "state=" }]);
  expect(suggest("state=running,st", systems, [])).toEqual([
    { text: "state=running,stopped", label: "stopped", leaves: 2 },
  ]);
});
