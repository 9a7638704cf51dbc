import { expect, test } from "vitest";
import { Heartbeat, Replica, WatchCursor } from "./watch";

test("a watch goes on after its last cursor, and begins anew if that is refused", () => {
  const course = new WatchCursor("/v1/watch");
  expect(course.request(1)).toEqual({ id: 1, watch: "/v1/watch" });
  course.heard("a");
  course.heard(undefined);
  expect(course.request(2)).toEqual({ id: 2, watch: "/v1/watch", cursor: "a" });
  course.ended(undefined);
  course.ended({ status: 503 });
  course.ended({ status: 429 });
  expect(course.cursor).toBe("a");
  course.ended({ status: 400 });
  expect(course.request(3)).toEqual({ id: 3, watch: "/v1/watch" });
});

test("it is asked for again more and more seldom, until it says something", () => {
  const course = new WatchCursor("/v1/watch");
  const waits = Array.from({ length: 7 }, () => course.ended(undefined));
  expect(waits).toEqual([500, 1000, 2000, 4000, 8000, 10_000, 10_000]);
  course.heard("a");
  expect(course.ended(undefined)).toBe(500);
});

test("a connection is dead when several looks in a row were not answered", () => {
  const pulse = new Heartbeat();
  const looks = (count: number) => Array.from({ length: count }, () => pulse.isDead());
  expect(looks(3)).toEqual([false, false, false]);
  pulse.heard();
  expect(looks(4)).toEqual([false, false, false, true]);
});

test("a watch that is cut at any event, and begins anew, leaves what there is", () => {
  const events: ((replica: Replica<number>) => void)[] = [
    (replica) => replica.put("b", 2),
    (replica) => replica.put("d", 2),
    (replica) => replica.synced(),
    (replica) => replica.remove("d"),
  ];
  for (let cut = 0; cut <= events.length; cut += 1) {
    const replica = new Replica<number>();
    replica.begin();
    for (const uid of ["a", "b", "c"]) replica.put(uid, 1);
    replica.synced();
    replica.begin();
    for (const event of events.slice(0, cut)) event(replica);
    // Until the new state is complete, nothing that was known is taken away.
    if (cut < 3) expect([...replica.items.keys()]).toEqual(expect.arrayContaining(["a", "b", "c"]));
    replica.begin();
    replica.put("d", 3);
    replica.synced();
    expect([...replica.items]).toEqual([["d", 3]]);
  }
});
