import { expect, test, vi } from "vitest";
import { queryClient, WATCH } from "../api/client";
import { connection } from "../api/connection";
import { takeEvent } from "../api/live";
import type { Event } from "../api/schema";
import { isAbout, offersUndo, outdatedBy } from "./events";

const event = (index: number, type: string, possible = true, uid = "web"): Event => ({
  index,
  cursor: "",
  hash: "",
  text: "",
  action: { type },
  object: { kind: "system", name: uid, uid },
  undo: { possible },
});

test("W7: an undo is offered if the server allows it, except for a creation", () => {
  const events = [event(1, "create"), event(2, "update", false), event(3, "update")];
  expect(events.map(offersUndo)).toEqual([false, false, true]);
});

test("a change outdates the earlier changes of its object, and routine work outdates none", () => {
  const known = [event(1, "create"), event(2, "update", false), event(3, "update", true, "db"), event(4, "update")];
  expect(outdatedBy(event(5, "delete"), known)).toEqual([2, 4]);
  expect(outdatedBy(event(5, "lease"), known)).toEqual([]);
});

test("a batch belongs to the history of each of its objects", () => {
  const known = [event(1, "update"), event(2, "update", true, "db"), event(3, "update", true, "mail")];
  const batch = { ...event(4, "batch"), object: undefined, objects: known.slice(0, 2).map((one) => one.object!) };
  expect(["web", "db", "mail"].map((uid) => isAbout(batch, uid))).toEqual([true, true, false]);
  expect(outdatedBy(batch, known)).toEqual([1, 2]);
});

test("an outdated event is read again", async () => {
  const get = vi.spyOn(connection, "get").mockResolvedValue({ items: [event(7, "update", false)] });
  await takeEvent(event(7, "update"));
  await takeEvent(event(8, "update"));
  expect(get.mock.calls).toEqual([["/v1/events?from=7&limit=1"]]);
  const offers = () => queryClient.getQueryData<{ entries: Event[] }>([WATCH, "log"])?.entries.map(offersUndo);
  await expect.poll(offers).toEqual([true, false]);
});
