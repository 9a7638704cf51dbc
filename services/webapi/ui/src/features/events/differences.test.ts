import { expect, test } from "vitest";
import { sampleResource } from "../../api/samples";
import { compare, differences } from "./differences";

const MIB = 1024 ** 2;

test("changed fields are named without their sections", () => {
  const was = { vm: { tpm: true }, disks: { vm: { size_bytes: MIB } } };
  const is = { container: { health_check: { probe: "tcp:80" } }, disks: { vm: { size_bytes: 2 * MIB } } };
  expect(differences(was, is).map(({ field }) => field)).toEqual(["check", "disk vm size", "tpm"]);
});

test("then and now differ by what was changed, made and deleted", () => {
  const resource = (uid: string, spec: object) => sampleResource({ kind: "system", name: uid, uid, version: 1, spec });
  const found = compare(
    [resource("a", { cpus: 1 }), resource("b", {}), resource("c", {})],
    [resource("a", { cpus: 2 }), resource("c", {}), resource("d", {})],
  );
  expect(found.map(({ uid, how }) => [uid, how])).toEqual([
    ["a", "changed"],
    ["b", "gone"],
    ["d", "new"],
  ]);
  expect(found[0]!.changes).toEqual([{ field: "CPUs", was: "1", is: "2" }]);
});

test("of a part that was there, it is said what is different", () => {
  const was = { disks: { root: { size_bytes: MIB, slot: 1 } }, nics: { lan: { slot: 1 } } };
  const is = {
    disks: { root: { size_bytes: 2 * MIB, slot: 1 }, data: { pool: "fast", slot: 2 } },
    nics: { lan: { slot: 1, firewall: "web" } },
  };
  expect(differences(was, is).map(({ field, was, is }) => `${field}: ${was} → ${is}`)).toEqual([
    "disk data: none → pool fast",
    "disk root size: 1 MiB → 2 MiB",
    "nic lan firewall: none → web",
  ]);
});

test("each tag that has changed is said", () => {
  const was = { notes: { tags: { old: "", rack: "12" } } };
  const is = { notes: { description: "the shop", tags: { prod: "", rack: "13" } } };
  expect(differences(was, is).map(({ field, was, is }) => `${field}: ${was} → ${is}`)).toEqual([
    "description: none → the shop",
    "tag old: yes → none",
    "tag rack: 12 → 13",
    "tag prod: none → yes",
  ]);
  expect(differences({}, { notes: { tags: { prod: "" } } })).toEqual([{ field: "tag prod", was: "none", is: "yes" }]);
});

test("secrets are never shown, but their changes are", () => {
  const system = (secret: string, more = {}) => {
    const container = { env: { KEPT: "hush", KEY: secret, ...more }, files: { a: { path: "/a", content: secret } } };
    const spec = { container, vm: { cloud_init: { password: secret } } };
    return sampleResource({ kind: "system", name: "web", uid: "web", spec });
  };
  const { changes } = compare([system("hush-old")], [system("hush-new", { NEW: "hush" })])[0]!;
  expect(JSON.stringify(changes)).not.toContain("hush");
  expect(changes.map(({ is }) => is).sort()).toEqual(["***", ...Array(3).fill("*** (changed)")]);
});
