import { expect, test } from "vitest";
import type { Resource } from "../api/resource";
import { sample } from "../api/samples";
import type { SystemType } from "../api/schema";
import { memoryChart, memoryShare } from "./memory";

const system = (type?: SystemType) =>
  sample<Resource<"system">>({ spec: { type, memory_bytes: 128 }, stats: { memory_bytes: 32 } });

test("only containers have a known share of used memory", () => {
  expect([memoryShare(system("container")), memoryShare(system())]).toEqual([0.25, undefined]);
});

test("the chart of a virtual machine has room for more than the guest's memory", () => {
  expect(memoryChart(system(), [null, 219])).toMatchObject({ title: "Host memory", top: 256, level: 128 });
  expect(memoryChart(system("container"), [32])).toMatchObject({ title: "Memory", top: 128 });
});
