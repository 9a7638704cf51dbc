import { expect, test } from "vitest";
import { remove } from "../api/actions";
import type { Event } from "../api/schema";
import { canUndo } from "./events";

const log = (...actions: object[]) =>
  actions.map((action, at) => ({ index: at + 1, action: { kind: "network", uid: "id", ...action } }) as Event);
const update = (patch: object, kind = "network") => ({ type: "update", kind, patch });
const offers = (entries: Event[]) => entries.map((entry) => canUndo(entry, undefined, entries));

test("nothing is offered for a deleted object", () => {
  expect(offers(log(update({ nat: false })))).toEqual([true]);
  expect(offers(log(update({ nat: false }), { type: "delete" }))).toEqual([false, false]);
});

test("the steps of a reboot cannot be undone", () => {
  expect(offers(log(update({ maintenance: { step: "check" } }, "node")))).toEqual([false]);
});

test("power requests and changes of the runtime state cannot be undone", () => {
  const withRuntime = { ...update({ cpus: 2 }, "system"), runtime: { previous_image: "old" } };
  expect(offers(log(withRuntime, { type: "power", system: "id", intent: "on" }))).toEqual([false, false]);
});

test("a change can be undone while its fields have its values", () => {
  expect(offers(log(update({ nics: { a: { vlan: 1 } } }), update({ nics: { b: { vlan: 2 } } })))).toEqual([true, true]);
  expect(offers(log(update({ mtu: 1400 }), update({ mtu: 9000 })))).toEqual([false, true]);
  expect(offers(log(update({ mtu: 1400 }), update({ mtu: 9000 }), update({ mtu: 1400 })))).toEqual([true, false, true]);
});

test("a deletion asks first", () => {
  expect(remove("network", "lan").ask?.title).toBe("Delete network lan?");
});
