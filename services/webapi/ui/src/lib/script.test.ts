import { expect, test } from "vitest";
import { change, create, start } from "../api/actions";
import { sampleResource } from "../api/samples";
import { declarationOf, hasSecret, type Step, titleOf, withStep } from "./script";
import { linesOf, scriptOf } from "./scriptText";

const step = (command: string): Step => ({ ms: 0, label: "", command, curl: `curl ${command}` });
const steps = (...commands: string[]) => commands.map(step).reduce(withStep, [] as Step[]);

test("a system that was undeleted is part of the script again", () => {
  const all = steps("acpctl system create a", "acpctl system delete a", "acpctl undelete a");
  expect(all.map((step) => step.omitted)).toEqual([undefined, undefined, undefined]);
});

test("names that several steps mention become variables", () => {
  const all = steps(
    "acpctl network create stage --nat=yes",
    "acpctl system create db --network stage",
    "acpctl system set db --disk data,size=20GiB",
    "acpctl system create stage-2 --network stage",
  );
  expect(scriptOf(all, "shell")).toBe(
    [
      "#!/bin/sh",
      "set -eu",
      "network=stage",
      "system=db",
      "",
      "acpctl network create $network --nat=yes",
      "acpctl system create $system --network $network",
      "acpctl system set $system --disk data,size=20GiB",
      "acpctl system create stage-2 --network $network",
    ].join("\n"),
  );
  expect(scriptOf(all.slice(0, 1), "shell")).toContain("acpctl network create stage");
  expect(scriptOf(all, "curl")).toContain("curl acpctl system set db");
});

test("what was deleted again is left out, and so are undos", () => {
  const all = steps(
    "acpctl system create a",
    "acpctl system create b",
    "acpctl system start a",
    "acpctl --yes system delete --force a",
    "acpctl --yes event undo 7",
  );
  expect(all.map((one) => one.omitted)).toEqual([
    "deleted again",
    undefined,
    "deleted again",
    "created here",
    "only for this cluster",
  ]);
});

test("as YAML, the steps are the objects that they declare", () => {
  const pool = sampleResource({ kind: "pool", name: "fast", uid: "u", version: 3, spec: {} });
  const actions = [
    create("system", "web", {
      cpus: 2,
      disks: { root: { image: "debian-13" } },
      container: { command: "sleep 5" },
      autostart: true,
    }),
    start("web"),
    change(sampleResource({ kind: "system", name: "web", uid: "w", version: 4 }), { cpus: 4, autostart: null }),
    change(pool, { nodes: ["n1", "n2"] }),
  ];
  const all = actions.map((action): Step => ({ ...step(action.command), declared: declarationOf(action) }));
  expect(scriptOf(all, "yaml")).toBe(`kind: system
name: web
spec:
  cpus: 4
  disks:
    root:
      image: debian-13
  container:
    command: sleep 5
---
# Changed fields of an existing object
kind: pool
name: fast
spec:
  nodes:
    - n1
    - n2
---
# Not part of the configuration:
# acpctl system start web`);
});

test("a system that its command starts is not started again", () => {
  const all = steps(
    "acpctl system create web --image demo --start",
    "acpctl system start web",
    "acpctl system start db",
  );
  expect(scriptOf(all, "shell").split("\n").slice(-2)).toEqual([
    "acpctl system create web --image demo --start",
    "acpctl system start db",
  ]);
});

test("secrets are found in the sections of a spec", () => {
  const web = sampleResource({ kind: "system", name: "web", uid: "w", version: 4 });
  const actions = [
    create("system", "web", { vm: { cloud_init: { password: "x" } } }),
    create("system", "web", { container: { env: { A: "1" } } }),
    change(web, { container: { files: { key: { content: "x" } } } }),
    change(web, { container: { command: "serve" }, disks: { files: {} } }),
  ];
  expect(actions.map(hasSecret)).toEqual([true, true, true, false]);
});

test("steps are described in words", () => {
  const titles = [
    "acpctl --yes system delete --force web",
    "acpctl system set web --cpus 2",
    "acpctl --node n1 service restart api",
    "acpctl node token create",
  ].map((command) => titleOf({ ...step(command), label: "Create token" }));
  expect(titles).toEqual(["Delete system web", "Change system web: cpus", "Restart service api", "Create token"]);
});

test("the lines of a step are found in the script", () => {
  const all = steps("acpctl system create web", "acpctl system set web --cpus 2", "acpctl pool create fast");
  expect([...linesOf(all[1], scriptOf(all, "shell"), "shell")]).toEqual(["acpctl system set $system --cpus 2"]);
  expect([...linesOf(all[2], scriptOf(all, "shell"), "shell")]).toEqual(["acpctl pool create fast"]);
});
