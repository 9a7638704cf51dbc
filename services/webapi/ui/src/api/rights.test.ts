import { expect, test } from "vitest";
import { connection } from "./connection";
import { fullName, mayOpen, shortName } from "./rights";
import type { Rights } from "./schema";

const signIn = (rights?: Rights) => {
  connection.identity = { kind: "user", scope: rights ? "write" : "admin", rights };
};

test("a short name gets the only writable project", () => {
  signIn({ projects: { shop: "write", blog: "read" } });
  expect(["web", "web.shop", "web.v2", ""].map(fullName)).toEqual(["web.shop", "web.shop", "web.v2.shop", ""]);
  expect(["web.shop", "web.blog"].map(shortName)).toEqual(["web", "web.blog"]);
});

test.each<Rights | undefined>([
  undefined,
  { cluster: "read", projects: { default: "write" } },
  { projects: { shop: "write", blog: "write" } },
])("names stay as they are with the rights %j", (rights) => {
  signIn(rights);
  expect([fullName("web"), shortName("web.shop")]).toEqual(["web", "web.shop"]);
});

test("the pages of the cluster need the scope read on it", () => {
  const offered = () => ["/", "/nodes/n1", "/access", "/account", "/systems"].filter((path) => mayOpen(path));
  signIn({ projects: { shop: "write" } });
  expect(offered()).toEqual(["/account", "/systems"]);
  signIn({ cluster: "read" });
  expect(offered()).toHaveLength(5);
});
