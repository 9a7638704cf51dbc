import { afterEach, expect, test, vi } from "vitest";
import * as actions from "../../api/actions";
import { sampleResource } from "../../api/samples";
import type { ImportPlan } from "../../api/schema";
import { sendImport } from "../../api/upload";
import {
  defaultOptions,
  fileFault,
  importCommand,
  keepsMacs,
  oldDisks,
  uploadName,
  withoutOptions,
} from "./machineImport";

vi.mock("../../api/connection", () => ({ connection: { state: "open", subscribe: () => () => {} } }));
vi.mock("../../api/pageSecret", () => ({ PAGE: "X-Page", pageSecret: () => "" }));
afterEach(() => void vi.useRealTimers());

const MIB = 1 << 20;
const nic = (from: string, network: string, mac?: string) => ({ from, network, name: network, mac, is_virtio: false });
const plan = (more: Partial<ImportPlan>): ImportPlan => ({
  settings: {},
  machines: [],
  differences: [],
  name: "erp",
  node: "n1",
  pool: "default",
  cpus: 1,
  memory_bytes: MIB,
  clock: "utc",
  disks: [],
  nics: [],
  omitted: [],
  problems: [],
  is_complete: false,
  ...more,
});
const choices = (...names: string[]) => names.map((value) => ({ value, label: value }));

test("only the same file continues an upload", async () => {
  const file = (text: string, name = "a.ova", lastModified = 1) => uploadName(new File([text], name, { lastModified }));
  expect(await file("one")).toMatch(/^[a-z0-9-]{1,63}$/);
  expect(await file("one")).toBe(await file("one"));
  expect(
    new Set(await Promise.all([file("one"), file("two"), file("one", "b.ova"), file("one", "a.ova", 2)])).size,
  ).toBe(4);
});

test("descriptions and empty files are refused before the upload", () => {
  expect(fileFault({ name: "my box.VMX", size: 9 })).toContain("acpctl system import 'my box.VMX'");
  expect(fileFault({ name: "box.ova", size: 0 })).toContain("empty");
  expect(fileFault({ name: "vzdump-qemu-100.vma.zst", size: 9 })).toBeUndefined();
});

test("only an imported interface keeps its MAC address", () => {
  const [kept, left] = [
    nic("LAN", "lan", "00:50:56:00:00:01"),
    { ...nic("DMZ", "dmz", "00:50:56:00:00:02"), network: undefined },
  ];
  expect([
    keepsMacs(plan({ nics: [kept] }), {}),
    keepsMacs(plan({ nics: [kept] }), { new_macs: true }),
    keepsMacs(plan({ nics: [left] }), {}),
  ]).toEqual([true, false, false]);
});

test("the defaults exist in the cluster, and separate networks stay separate", () => {
  const found = plan({ nics: [nic("VM Network", "vm-network"), nic("VM Network", "vm-network"), nic("DMZ", "dmz")] });
  const pools = [...choices("fast"), { value: "default", label: "", disabled: true }];
  expect(defaultOptions(found, [], pools, choices("a", "default"))).toEqual({
    as: "erp",
    pool: "fast",
    new_macs: false,
    networks: [{ from: "VM Network", to: "default" }, { from: "DMZ" }],
  });
  expect(defaultOptions(found, [], pools, choices("default", "dmz")).networks).toEqual([
    { from: "VM Network" },
    { from: "DMZ", to: "dmz" },
  ]);
  expect(defaultOptions(plan({}), [], pools, choices("lan")).networks).toEqual([{ to: "lan" }]);
});

test("a second import of a machine gets another name and new MAC addresses", () => {
  const first = sampleResource({ kind: "system", name: "erp", spec: { nics: { lan: { mac: "00:50:56:aa:00:01" } } } });
  expect(defaultOptions(plan({ nics: [nic("lan", "lan", "00:50:56:AA:00:01")] }), [first], [], [])).toMatchObject({
    as: "erp-2",
    new_macs: true,
  });
});

test("a disk that cannot be read can be left out", () => {
  expect(oldDisks(plan({ problems: ["disk scsi1: it is not in the backup: backup=0", "there is no pool a"] }))).toEqual(
    [{ id: "scsi1", isUnreadable: true }],
  );
});

test("the command and the request have all options", () => {
  const options = {
    as: "erp",
    pool: "fast",
    networks: [{ from: "VM Network", to: "lan" }, { from: "DMZ" }],
    without_disks: ["d2"],
    cpus: 4,
    memory_bytes: 512 * MIB,
    virtio: true,
    new_macs: false,
    keep_guest_unchanged: true,
  };
  expect(importCommand("n1", "my erp.ova", options, true)).toBe(
    "acpctl --node n1 system import 'my erp.ova' --as erp --pool fast --network 'VM Network=lan' --network DMZ=none --disk d2=none --cpus 4 --memory 512MiB --virtio --keep-guest-unchanged && acpctl system start erp",
  );
  expect(importCommand("n1", "a.vhdx", { pool: "default", networks: [{ to: "lan" }] }, false)).toBe(
    "acpctl --node n1 system import a.vhdx --network lan",
  );
  expect(actions.startImport("n1", "web-1", { file_name: "a", file_bytes: 1, options })).toMatchObject({
    path: "/v1/nodes/n1/imports/web-1/start",
    body: { file_name: "a", options },
    isJob: true,
    scope: "write",
  });
});

test("problems do not name options of acpctl", () => {
  expect(withoutOptions("system a has the MAC address 00:50; for a copy, use --new-macs")).toBe(
    "system a has the MAC address 00:50",
  );
  expect(withoutOptions("the machine has no disks; import a disk file instead")).toContain("instead");
});

/** Uploads 4 MiB to a simulated node. `answer` gets the offset in MiB, and returns the MiB that the node has, or an error status. */
async function upload(answer: (offset: number) => number): Promise<number[]> {
  const offsets: number[] = [];
  vi.stubGlobal("window", globalThis);
  vi.stubGlobal(
    "XMLHttpRequest",
    class {
      upload = {};
      onload = () => {};
      open = (_method: string, path: string) => offsets.push(Number(/offset=(\d+)/.exec(path)![1]) / MIB);
      setRequestHeader() {}
      send() {
        const said = answer(offsets.at(-1)!);
        Object.assign(
          this,
          said < 400
            ? { status: 200, response: { received_bytes: said * MIB } }
            : { status: said, response: { detail: `error ${said}` } },
        ).onload();
      }
    },
  );
  const file = { name: "a.ova", size: 4 * MIB, slice: () => ({ arrayBuffer: async () => new ArrayBuffer(1) }) };
  await sendImport("n1", "web-1", file as unknown as File, () => {});
  return offsets;
}

test("an upload continues after the parts that the node has, and starts over if the node has lost them", async () => {
  expect(await upload((offset) => Math.max(3, offset + 1))).toEqual([0, 3]);
  const answers = [1, 2, 409, 1, 2, 3, 4];
  expect(await upload(() => answers.shift()!)).toEqual([0, 1, 2, 0, 1, 2, 3]);
  await expect(upload((offset) => (offset ? 409 : 1))).rejects.toThrow("error 409");
});

test("a node without room is reported within seconds", async () => {
  vi.useFakeTimers();
  const refused = expect(upload(() => 429)).rejects.toThrow("error 429");
  await vi.advanceTimersByTimeAsync(5_000);
  await refused;
});
