//! The forms that change the size and the firmware of a system.

import { NativeSelect, TextInput } from "@mantine/core";
import { useState } from "react";
import { change } from "../../api/actions";
import type { Patch, SystemSpec, VmSpec } from "../../api/schema";
import { Checkbox } from "../../components/basics";
import { chosenIn, FIRMWARES, OPERATING_SYSTEMS, oneOf } from "../../forms/choices";
import { readSize, size } from "../../lib/format";
import { patchBack } from "../../lib/spec";
import { type FormProps, Save } from "./DeviceForms";

const CPU_MODELS = [
  { value: "x86-64-v2", label: "x86-64-v2: also runs on old nodes" },
  { value: "x86-64-v3", label: "x86-64-v3: with AVX2" },
  { value: "x86-64-v4", label: "x86-64-v4: with AVX-512" },
  { value: "host", label: "host: migrates only between identical CPUs" },
];

/** Sends only the fields that were changed here, so that changes of others are kept. */
export function Size({ system, close }: FormProps) {
  const [from] = useState(system.spec);
  const [cpus, setCpus] = useState(String(from.cpus));
  const [limit, setLimit] = useState(String(from.cpu_max_percent ?? ""));
  const [reserve, setReserve] = useState(String(from.cpu_reserve_percent ?? ""));
  const [priority, setPriority] = useState<string>(from.priority ?? "normal");
  const [memory, setMemory] = useState(size(from.memory_bytes));
  const [autostart, setAutostart] = useState(!!from.autostart);
  const [order, setOrder] = useState(String(from.start_order ?? ""));
  const [model, setModel] = useState<string>(from.vm?.cpu_model ?? "host");
  const [features, setFeatures] = useState<string>(from.vm?.cpu_features?.join(", ") ?? "");
  const [hotplug, setHotplug] = useState(!!from.vm?.hotplug);
  const [hugepages, setHugepages] = useState(!!from.vm?.hugepages);
  const [numa, setNuma] = useState(String(from.vm?.numa_nodes ?? ""));
  const [queues, setQueues] = useState(String(from.vm?.nic_queues ?? ""));
  const [isLayered, setLayered] = useState(!!from.container?.layered_disks);
  const [count, bytes, isContainer] = [Number(cpus), readSize(memory), from.type === "container"];
  const patch: Patch<SystemSpec> = {};
  const vm: Patch<VmSpec> = {};
  if (isLayered !== !!from.container?.layered_disks) patch.container = { layered_disks: isLayered };
  if (hotplug !== !!from.vm?.hotplug) vm.hotplug = hotplug;
  if (hugepages !== !!from.vm?.hugepages) vm.hugepages = hugepages;
  if (numa !== String(from.vm?.numa_nodes ?? "")) vm.numa_nodes = numa ? Number(numa) : null;
  if (queues !== String(from.vm?.nic_queues ?? "")) vm.nic_queues = queues ? Number(queues) : null;
  if (count !== from.cpus) patch.cpus = count;
  if (limit !== String(from.cpu_max_percent ?? "")) patch.cpu_max_percent = limit ? Number(limit) : null;
  if (reserve !== String(from.cpu_reserve_percent ?? "")) patch.cpu_reserve_percent = reserve ? Number(reserve) : null;
  if (priority !== (from.priority ?? "normal")) patch.priority = oneOf(["low", "high"], priority) ?? null;
  if (memory !== size(from.memory_bytes)) patch.memory_bytes = bytes;
  if (model !== (from.vm?.cpu_model ?? "host")) vm.cpu_model = model;
  if (features !== (from.vm?.cpu_features?.join(", ") ?? "")) vm.cpu_features = features.match(/[^\s,]+/g);
  if (order !== String(from.start_order ?? "")) patch.start_order = order ? Number(order) : null;
  if (autostart !== !!from.autostart) patch.autostart = autostart;
  if (Object.keys(vm).length) patch.vm = vm;
  const fault =
    !Number.isInteger(count) || count < 1
      ? "Enter at least one CPU."
      : !bytes
        ? "Enter a size like 512 MiB."
        : Object.keys(patch).length
          ? undefined
          : "No changes yet.";
  return (
    <>
      <div className="pair">
        <TextInput label="CPUs" value={cpus} onChange={(event) => setCpus(event.target.value)} inputMode="numeric" />
        <TextInput label="Memory" value={memory} onChange={(event) => setMemory(event.target.value)} />
      </div>
      <div className="pair">
        <TextInput
          label="CPU limit in %"
          placeholder="100 is one CPU"
          value={limit}
          onChange={(event) => setLimit(event.target.value.replace(/\D/g, ""))}
          inputMode="numeric"
        />
        <TextInput
          label="CPU reservation in %"
          placeholder="none"
          value={reserve}
          onChange={(event) => setReserve(event.target.value.replace(/\D/g, ""))}
          inputMode="numeric"
        />
      </div>
      {!isContainer && (
        <div className="pair">
          <TextInput
            label="NUMA nodes"
            placeholder="1"
            value={numa}
            onChange={(event) => setNuma(event.target.value.replace(/\D/g, ""))}
            inputMode="numeric"
          />
          <TextInput
            label="Network queues"
            placeholder="1"
            value={queues}
            onChange={(event) => setQueues(event.target.value.replace(/\D/g, ""))}
            inputMode="numeric"
          />
        </div>
      )}
      {!isContainer && (
        <NativeSelect
          label="CPU model"
          value={model}
          onChange={(event) => setModel(event.target.value)}
          data={CPU_MODELS}
        />
      )}
      {!isContainer && (
        <TextInput
          label="Additional CPU features"
          placeholder="vmx or svm for nested virtualization"
          value={features}
          onChange={(event) => setFeatures(event.target.value)}
        />
      )}
      <NativeSelect
        label="Priority"
        value={priority}
        onChange={(event) => setPriority(event.target.value)}
        data={[
          { value: "high", label: "High: first in a failover" },
          { value: "normal", label: "Normal" },
          { value: "low", label: "Low: shut down if others need its memory" },
        ]}
      />
      {!isContainer && (
        <label className="row">
          <Checkbox checked={hotplug} change={() => setHotplug(!hotplug)} /> Hot-plug: add CPUs and memory without a
          restart
        </label>
      )}
      {!isContainer && (
        <label className="row">
          <Checkbox checked={hugepages} change={() => setHugepages(!hugepages)} /> Huge pages: the host must have
          reserved them
        </label>
      )}
      {isContainer && (
        <label className="row">
          <Checkbox checked={isLayered} change={() => setLayered(!isLayered)} /> Layered disks: snapshots copy nothing,
          and backups read only changes
        </label>
      )}
      <label className="row">
        <Checkbox checked={autostart} change={() => setAutostart(!autostart)} /> Start with the node
      </label>
      {autostart && (
        <TextInput
          label="Start order, 0 to 99"
          placeholder="50; lower numbers start first"
          value={order}
          onChange={(event) => setOrder(event.target.value.replace(/\D/g, ""))}
          inputMode="numeric"
        />
      )}
      <Save system={system} close={close} action={change(system, patch)} fault={fault} />
    </>
  );
}

export function Firmware({ system, close }: FormProps) {
  const {
    os = "linux",
    firmware = "bios",
    secure_boot = false,
    tpm = false,
    clock = "utc",
    time_zone = null,
    watchdog = false,
    boot = [],
  } = system.spec.vm ?? {};
  const [from] = useState({ os, firmware, secure_boot, tpm, clock, time_zone, watchdog, boot });
  const [now, setNow] = useState(from);
  const set = (fields: Partial<typeof from>) => setNow({ ...now, ...fields });
  const patch = patchBack(now, from);
  const isChanged = Object.keys(patch).length > 0;
  const { clock: _clock, time_zone: _zone, ...hardware } = patch;
  const changesHardware = Object.keys(hardware).length > 0;
  return (
    <>
      <div className="pair">
        <NativeSelect
          label="Operating system"
          value={now.os ?? undefined}
          onChange={(event) => set({ os: chosenIn(OPERATING_SYSTEMS, event.target.value) })}
          data={OPERATING_SYSTEMS}
        />
        <NativeSelect
          label="Firmware"
          value={now.firmware ?? undefined}
          onChange={(event) =>
            set({
              firmware: chosenIn(FIRMWARES, event.target.value),
              secure_boot: from.secure_boot && event.target.value === "uefi",
            })
          }
          data={FIRMWARES}
        />
      </div>
      <div className="pair">
        <NativeSelect
          label="Hardware clock"
          value={now.clock ?? undefined}
          onChange={(event) =>
            set({
              clock: oneOf(["utc", "local"], event.target.value),
              time_zone: event.target.value === "local" ? from.time_zone : null,
            })
          }
          data={[
            { value: "utc", label: "UTC" },
            { value: "local", label: "Local time" },
          ]}
        />
        {now.clock === "local" && (
          <TextInput
            label="Time zone"
            placeholder="like Europe/Oslo"
            value={now.time_zone ?? ""}
            onChange={(event) => set({ time_zone: event.target.value.trim() || null })}
          />
        )}
      </div>
      {now.firmware === "uefi" && (
        <label className="row">
          <Checkbox checked={!!now.secure_boot} change={() => set({ secure_boot: !now.secure_boot })} /> Secure Boot:
          start only signed boot loaders
        </label>
      )}
      <label className="row">
        <Checkbox checked={!!now.tpm} change={() => set({ tpm: !now.tpm })} /> TPM 2.0: its keys are kept with the boot
        disk
      </label>
      <label className="row">
        <Checkbox checked={now.watchdog} change={() => set({ watchdog: !now.watchdog })} /> Watchdog: the guest can use
        it to be reset if it hangs
      </label>
      {["cd", ...Object.keys(system.spec.nics ?? {}).map((nic) => `nic.${nic}`)].map((device) => (
        <label className="row" key={device}>
          <Checkbox
            checked={now.boot.includes(device)}
            change={() =>
              set({
                boot: now.boot.includes(device) ? now.boot.filter((other) => other !== device) : [...now.boot, device],
              })
            }
          />{" "}
          {device === "cd"
            ? "Boot from CD: try the drive before the disks"
            : `Boot from the network on ${device.slice(4)}`}
        </label>
      ))}
      {from.tpm && changesHardware && (
        <p className="warn small wrapped">An encrypted disk may ask for its recovery key after this change.</p>
      )}
      <Save
        system={system}
        close={close}
        action={change(system, { vm: patch })}
        fault={isChanged ? undefined : "No changes yet."}
      />
    </>
  );
}
