import { expect, test } from "vitest";
import type { Action } from "../api/action";
import { declare, restoreSpec } from "../api/actions";
import type { NodeStatus } from "../api/resource";
import { sample, sampleResource } from "../api/samples";
import type { ContainerSpec, SystemSpec } from "../api/schema";
import { ruleWords, summary } from "../features/network";
import type { Field } from "../forms/FormDialog";
import { usageOf } from "./poolUsage";
import { flagsOf, overtaken, patchBack, readVariables, variableLines } from "./spec";
import { tagPatch } from "./tags";

const GIB = 1024 ** 3;

test("a spec is said in the flags of acpctl", () => {
  const spec = {
    node: "n2",
    memory_bytes: 1.5 * GIB,
    nat: false,
    for_s: 600,
    every_s: 90,
    nodes: ["n1", "n2"],
    text: "it's full",
    firewall: undefined,
  };
  expect(flagsOf(spec)).toEqual([
    "--on n2",
    "--memory 1536MiB",
    "--nat=no",
    "--for 10m",
    "--every 90s",
    "--nodes n1,n2",
    "--text 'it'\\''s full'",
  ]);
  expect(
    flagsOf({
      disks: { data: { size_bytes: 20 * GIB, pool: "fast" } },
      rules: { ping: { protocol: "icmp", port: undefined } },
      nics: { lan: {} },
    }),
  ).toEqual(["--disk data,size=20GiB,pool=fast", "--rule ping,protocol=icmp", "--nic lan"]);
});

test("notes have flags of their own", () => {
  expect(flagsOf({ notes: { description: "the shop", tags: { prod: "", rack: "12", old: null } } })).toEqual([
    "--description 'the shop'",
    "--tag prod",
    "--tag rack=12",
    "--unset tag.old",
  ]);
  expect(tagPatch("prod  rack=12 a=b=c")).toEqual({ notes: { tags: { prod: "", rack: "12", a: "b=c" } } });
});

test("what is taken away is named once", () => {
  expect(
    flagsOf({
      nodes: null,
      cpus: 2,
      disks: { data: null },
      nics: { lan: { firewall: null }, dmz: { firewall: "web", mac: null } },
    }),
  ).toEqual(["--cpus 2", "--nic dmz,firewall=web", "--unset nodes,disk.data,nic.lan.firewall,nic.dmz.mac"]);
});

test("of a part that was there, what is different is put back", () => {
  const was = { disks: { root: { size_bytes: 1, slot: 1 } }, nics: { lan: { slot: 1 } } };
  const is = {
    disks: { root: { size_bytes: 2, slot: 1 }, data: { pool: "fast", slot: 2 } },
    nics: { lan: { slot: 1, firewall: "web" } },
  };
  expect(patchBack(was, is)).toEqual({
    disks: { root: { size_bytes: 1 }, data: null },
    nics: { lan: { firewall: null } },
  });
});

test("of an object that is there, only what is different is asked for", () => {
  const resource = sampleResource({
    kind: "network",
    name: "lan",
    uid: "u",
    version: 3,
    spec: { address: "10.0.0.1/24", nat: true, firewall: "web" },
  });
  expect(
    declare("network", undefined, { address: "10.0.0.1/24", nat: false, firewall: undefined }, resource),
  ).toMatchObject({
    command: "acpctl network set lan --nat=no --unset firewall",
    body: { nat: false, firewall: null },
  });
  expect(declare("network", undefined, { nat: true }, resource)).toBe("No changes yet.");
  expect(declare("network", "", {})).toBe("Enter a name.");
});

test("the fields of sections have flat options", () => {
  expect(
    flagsOf({
      stop_timeout_s: 30,
      cpu_reserve_percent: 50,
      placement: { anti_affinity: "db", node_selector: null },
      vm: { secure_boot: true },
      container: { health_check: { probe: "tcp:80", interval_s: 5, grace_s: null } },
      disks: { vm: { pool: "fast" } },
    }),
  ).toEqual([
    "--stop-timeout 30s",
    "--cpu-reserve 50",
    "--anti-affinity db",
    "--secure-boot=yes",
    "--check tcp:80",
    "--check-interval 5s",
    "--disk vm,pool=fast",
    "--unset node-selector,check-grace",
  ]);
});

const system = (spec: SystemSpec) => sampleResource({ kind: "system", name: "web", uid: "u", version: 3, spec });
const bodyOf = (action: Action | string) => (typeof action === "string" ? action : action.body);

test("a section keeps the fields that are not declared", () => {
  const web = system({
    container: { user: "www", env: { A: "1", B: "2" }, health_check: { probe: "tcp:80", failures: 5 } },
  });
  const patchOf = (container: ContainerSpec) => bodyOf(declare("system", undefined, { container }, web));
  expect(patchOf({ command: "serve" })).toEqual({ container: { command: "serve" } });
  expect(patchOf({ health_check: { probe: undefined } })).toEqual({ container: { health_check: { probe: null } } });
  expect(patchOf({ env: { A: "1" } })).toEqual({ container: { env: { B: null } } });
});

test("a missing section equals an empty one", () => {
  const empty = { placement: { affinity: undefined }, container: { health_check: { probe: undefined } } };
  expect(declare("system", undefined, empty, system({}))).toBe("No changes yet.");
  expect(restoreSpec(system({ vm: { tpm: true }, disks: { vm: {} } }), system({ disks: {} }))).toMatchObject({
    command: "acpctl system set web --unset disk.vm,tpm",
    body: { vm: { tpm: null }, disks: { vm: null } },
  });
});

test("variables are lines, and flags with nothing but their values", () => {
  const env = { MODE: "fast", GREETING: "a = b" };
  expect(readVariables(` ${variableLines(env)}\r\n\n`)).toEqual(env);
  expect(readVariables("MODE=fast\n=x")).toContain("=x: ");
  expect(flagsOf({ container: { env: { ...env, OLD: null } } })).toEqual([
    "--env MODE=fast",
    "--env 'GREETING=a = b'",
    "--unset env.OLD",
  ]);
});

test("rules are said in words", () => {
  expect(ruleWords({ protocol: "tcp", port: "443", peer: "10.0.0.0/8" })).toBe("tcp 443 from 10.0.0.0/8");
  expect(
    summary({
      https: { protocol: "tcp", port: "443" },
      bad: { action: "drop", peer: "10.6.6.6" },
      ping: { protocol: "icmp" },
      mail: { direction: "out", action: "drop", protocol: "tcp", port: "25" },
    }),
  ).toBe("allows tcp 443, icmp; blocks all traffic from 10.6.6.6; blocks outgoing tcp 25");
  expect(summary({})).toBe("blocks all incoming traffic");
});

test("what fills a pool adds up to what is used", () => {
  const place = sample<NodeStatus<"pool">>({
    node: "n1",
    state: "ready",
    reason: "",
    status: {},
    heard: 0,
    stats: {
      capacity_bytes: 100,
      free_bytes: 20,
      volumes_bytes: 40,
      snapshots_bytes: 10,
      images_bytes: 5,
      provisioned_bytes: 120,
      used_percent: 12,
    },
  });
  expect(usageOf(place)).toEqual({
    whole: 100,
    free: 20,
    used: 0.8,
    promised: 120,
    bytes: { disks: 40, snapshots: 10, images: 5, others: 25 },
  });
  expect(usageOf({ ...place, stats: {} }).used).toBe(0);
});

test("what somebody else has added to a list meanwhile is not taken away unseen", () => {
  const variables = (value: string): [string, Field][] => [["variables", { label: "Variables", lines: true, value }]];
  const typed = { variables: { text: "A=1\nB=2", over: "A=1" } };
  expect(overtaken(variables("A=1"), {})).toBeUndefined();
  expect(overtaken(variables("A=1"), typed)).toBeUndefined();
  expect(overtaken(variables("A=1\nC=3"), typed)?.[0]).toBe("variables");
  // It is being saved.
  expect(overtaken(variables("B=2\nA=1"), typed)).toBeUndefined();
});
