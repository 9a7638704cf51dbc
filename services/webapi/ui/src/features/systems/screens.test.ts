import { expect, test } from "vitest";
import { sampleResource } from "../../api/samples";
import { inPlace, inTurn, shownOf } from "./screens";

const system = (name: string, state: string, more: object = {}, intent = "on") =>
  sampleResource({
    kind: "system",
    name,
    uid: name,
    spec: { node: "n1", ...more },
    slots: [{ reporter: "hypervisor@n1", facet: "status", age_ms: 0, data: { state, intent } }],
  });

test("a tile shows the screen, and a log where there is none", () => {
  expect(shownOf(system("a", "running"))).toBe("screen");
  expect(shownOf(system("a", "running", { type: "container" }))).toBe("log");
  expect(shownOf(system("a", "failed"))).toBe("log");
  expect(shownOf(system("a", "stopped", {}, "off"))).toBe("nothing");
});

test("problems come first, and tiles keep their places", () => {
  const places = new Map<string, number>();
  const order = (...systems: ReturnType<typeof system>[]) =>
    inPlace(places, systems, new Set(["d"]), new Set())
      .map(({ name }) => name)
      .join("");
  expect(order(system("a", "running"), system("b", "failed"), system("d", "running"))).toBe("bda");
  expect(order(system("a", "failed"), system("b", "running"), system("c", "failed"), system("d", "running"))).toBe(
    "bdac",
  );
});

test("four pictures are fetched at the same time", async () => {
  let [now, most] = [0, 0];
  const fetch = async () => {
    most = Math.max(most, ++now);
    await Promise.resolve();
    now -= 1;
  };
  await Promise.all(Array.from({ length: 9 }, () => inTurn(fetch)));
  expect([now, most]).toEqual([0, 4]);
});
