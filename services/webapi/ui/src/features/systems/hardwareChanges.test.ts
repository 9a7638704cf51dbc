import { expect, test } from "vitest";
import { sampleResource } from "../../api/samples";
import { diskQuestion, nicQuestion } from "./hardwareChanges";

const GIB = 1024 ** 3;
const system = sampleResource({
  kind: "system",
  name: "web",
  uid: "u",
  version: 7,
  spec: {
    disks: { data: { size_bytes: 20 * GIB, pool: "fast" } },
    nics: { lan: { address: "10.0.0.5", forwards: { ssh: "2222:22" } } },
  },
  slots: [{ reporter: "hypervisor@n1", facet: "status", age_ms: 0, data: { state: "running" } }],
});

test("a disk grows, and never shrinks", () => {
  const { make } = diskQuestion(system, "data", 20 * GIB, []);
  expect(make({ room: "20 GiB", mount: "" })).toBe("No changes yet.");
  expect(make({ room: "10 GiB", mount: "" })).toContain("cannot shrink");
  expect(make({ room: "much", mount: "" })).toContain("Enter a size");
  expect(make({ room: "50 GiB", mount: "" })).toMatchObject({
    label: "Grow by 30 GiB",
    command: "acpctl system set web --disk data,size=50GiB",
    body: { disks: { data: { size_bytes: 50 * GIB } } },
  });
});

test("only changed fields of an interface are sent", () => {
  const { make } = nicQuestion(system, "lan", [], []);
  const now = { to: "lan", ip: "10.0.0.5", wall: "", ports: "ssh=2222:22" };
  expect(make(now)).toBe("No changes yet.");
  const plain = sampleResource({ kind: "system", name: "web", uid: "u", spec: { nics: { lan: {} } } });
  expect(nicQuestion(plain, "lan", [], []).make({ ...now, ip: "", ports: "" })).toBe("No changes yet.");
  expect(make({ ...now, ports: "web=8080:80" })).toMatchObject({
    command: "acpctl system set web --nic lan,forward.web=8080:80 --unset nic.lan.forward.ssh",
    body: { nics: { lan: { forwards: { web: "8080:80", ssh: null } } } },
  });
  expect(make({ ...now, to: "dmz" })).toMatchObject({ body: { nics: { lan: { network: "dmz", address: null } } } });
  expect(make({ ...now, ports: "2222" })).toBe("2222: a line is like ssh=2222:22.");
});

test("another pool moves the disk", () => {
  const { make } = diskQuestion(system, "data", 20 * GIB, []);
  expect(make({ room: "20 GiB", mount: "", to: "nas" })).toMatchObject({
    command: "acpctl system move-disk web data nas",
    isJob: true,
  });
  expect(make({ room: "50 GiB", mount: "", to: "nas" })).toContain("either the pool");
});
