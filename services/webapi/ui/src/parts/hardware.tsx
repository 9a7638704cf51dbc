//! The hardware of a system, with changes that are pending until its next restart, and the forms that change it.

import { NativeSelect, TextInput } from "@mantine/core";
import {
  IconCircleMinus,
  IconCpu,
  IconCpu2,
  IconDatabase,
  IconDisc,
  IconFolderShare,
  IconKey,
  IconPencil,
  IconShieldLock,
  IconUsb,
  IconVariable,
  IconWorld,
} from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useState } from "react";
import { type Action, adapt, change, may } from "../actions";
import { useLink, useNow, useOthers, useVolumes } from "../api/live";
import { type Json, named, nodeOf, placeOn, statusOf, type Thing } from "../api/shapes";
import { free, OPERATING_SYSTEMS, offered, preferred } from "../choices";
import { diskQuestion, newNic, nicQuestion } from "../hardware";
import { variableLines } from "../spec";
import { isOff } from "../states";
import { readSize, size, some } from "../words";
import { Form } from "./ask";
import { Bar, Tick } from "./bits";
import { Do, isTyping, useObstacle } from "./do";

interface PartsProps {
  system: Thing;
  /** The row that is being changed in its place, like `disk data`; one at a time. */
  open?: string;
  /** Absent: the hardware is only shown. */
  edit?: (part: string | undefined) => void;
}

export function Parts({ system, open, edit }: PartsProps) {
  const { spec } = system;
  const { identity } = useLink();
  const isEdited = !!edit && may(identity?.scope, "write");
  const volumes = useVolumes(nodeOf(system));
  const pending: string[] = statusOf(system).pending ?? [];
  const [disks, nics] = [named(spec.disks), named(spec.nics)];
  const later = (...fields: string[]) =>
    fields.some((field) => pending.includes(field)) && <span className="warn">pending restart</span>;
  const leaving = pending.filter(
    (field) =>
      /^(disk|nic) /.test(field) &&
      ![...disks.map((disk) => `disk ${disk.name}`), ...nics.map((nic) => `nic ${nic.name}`)].includes(field),
  );
  const row = (
    key: string,
    Icon: typeof IconCpu,
    what: React.ReactNode,
    beside: React.ReactNode,
    end?: React.ReactNode,
  ) => {
    const editor = EDITORS[key.split(" ")[0]!];
    const close = () => edit?.(undefined);
    return (
      <li
        key={key}
        data-part={key}
        className={open === key ? "card part-open" : ""}
        onKeyDown={(event) => {
          if (open !== key || event.key !== "Escape") return;
          event.stopPropagation();
          close();
        }}
      >
        <div className="row part">
          <Icon size={16} stroke={1.75} className="icon s3" />
          <b>{what}</b>
          <span className="s2 ell grow" title={typeof beside === "string" ? beside : undefined}>
            {beside}
          </span>
          <span className="s3 small">{end}</span>
          {isEdited && editor && (
            <button
              type="button"
              className="btn quiet s"
              aria-label={editor.label(key)}
              title={editor.label(key)}
              aria-expanded={open === key}
              onClick={() => edit(open === key ? undefined : key)}
            >
              <IconPencil size={14} stroke={1.75} />
            </button>
          )}
          {isEdited && <Removal system={system} part={key} />}
        </div>
        {isEdited && open === key && editor && (
          <div className="stack">
            <editor.Form system={system} name={key.split(" ")[1] ?? ""} close={close} />
          </div>
        )}
      </li>
    );
  };
  const onKey = (event: React.KeyboardEvent) => {
    const part = event.target instanceof HTMLElement && event.target.closest<HTMLElement>("[data-part]")?.dataset.part;
    if (
      !isEdited ||
      !part ||
      event.key !== "e" ||
      event.ctrlKey ||
      event.metaKey ||
      event.altKey ||
      isTyping(event.nativeEvent)
    )
      return;
    event.preventDefault();
    edit(part);
  };
  const { cpus_now: cpus = spec.cpus, memory_now_bytes: memory = spec.memory_bytes } = statusOf(system);
  const next = [cpus !== spec.cpus && some(spec.cpus, "CPU"), memory !== spec.memory_bytes && size(spec.memory_bytes)]
    .filter(Boolean)
    .join(", ");
  return (
    <ul onKeyDown={onKey}>
      {row(
        "size",
        IconCpu,
        `${some(cpus, "CPU")}, ${size(memory)}`,
        next
          ? `${next} after a restart`
          : [
              spec.cpu_model && `CPU model ${[spec.cpu_model, ...(spec.cpu_features ?? [])].join(" + ")}`,
              spec.cpu_max_percent && `CPU limit ${spec.cpu_max_percent}%`,
              spec.cpu_reserve_percent && `${spec.cpu_reserve_percent}% reserved`,
              spec.priority && `${spec.priority} priority`,
              spec.burst_cpus && "may use all CPUs",
              spec.burst_memory && "may use half of the node's memory",
              spec.layered_disks && "layered disks",
              spec.autostart && "starts with its node",
              spec.hotplug && "hot-plug",
              spec.hugepages && "huge pages",
              spec.numa_nodes > 1 && `${spec.numa_nodes} NUMA nodes`,
              spec.nic_queues > 1 && `${spec.nic_queues} network queues`,
            ]
              .filter(Boolean)
              .join(", "),
        later(
          "cpus",
          "memory",
          "cpu-model",
          "cpu-features",
          "hotplug",
          "hugepages",
          "numa-nodes",
          "nic-queues",
          "burst",
          "layered-disks",
        ),
      )}
      {spec.type !== "container" &&
        row(
          "firmware",
          IconShieldLock,
          spec.firmware === "uefi" ? "UEFI" : "BIOS",
          [
            spec.os === "windows" && "Windows",
            spec.secure_boot && "Secure Boot",
            spec.tpm && "TPM 2.0",
            spec.clock === "local" && `clock in ${spec.time_zone ?? "the node's time zone"}`,
            spec.watchdog && "watchdog",
            spec.boot_from_cd && "boots from CD",
          ]
            .filter(Boolean)
            .join(", "),
          later("firmware", "secure-boot", "tpm", "os", "clock", "time-zone", "watchdog", "boot-from-cd"),
        )}
      {disks.map((disk) => {
        const written = volumes.find((one) => one.name === `${disk.pool}/${disk.volume}`)?.status;
        const room = [size(disk.size_bytes ?? written?.size_bytes), disk.pool && `in ${disk.pool}`]
          .filter(Boolean)
          .join(" ");
        const about = [
          room,
          disk.moving_to && `moving to ${disk.moving_to}`,
          disk.bus === "sata" && "SATA",
          disk.reserve && "reserved",
          disk.image && `from ${disk.image}`,
          disk.mount && `at ${disk.mount}`,
        ]
          .filter(Boolean)
          .join(", ");
        return row(
          `disk ${disk.name}`,
          IconDatabase,
          disk.name,
          about,
          later(`disk ${disk.name}`) || (written && <Fill used={written.allocated_bytes} whole={written.size_bytes} />),
        );
      })}
      {nics.map((nic) => {
        const about = [
          nic.name !== nic.network && `on ${nic.network}`,
          nic.address,
          nic.model !== "virtio" && nic.model?.replace("_", "-"),
          nic.firewall && `behind ${nic.firewall}`,
          ...Object.values<string>(nic.forwards ?? {}).map((ports) => `port ${ports.replace(":", " → ")}`),
          nic.mac,
        ]
          .filter(Boolean)
          .join(", ");
        return row(
          `nic ${nic.name}`,
          IconWorld,
          <Link to="/network/$name" params={{ name: nic.network }}>
            {nic.name}
          </Link>,
          about,
          later(`nic ${nic.name}`),
        );
      })}
      {named(spec.shares).map((share) =>
        row(
          `share ${share.name}`,
          IconFolderShare,
          share.name,
          share.mount ?? (
            <span title="Run this in the guest to mount the share">mount -t virtiofs {share.name} /mnt</span>
          ),
          later("shares") || (share.read_only && "read-only"),
        ),
      )}
      {named(spec.devices).map((device) =>
        row(
          `device ${device.name}`,
          device.class === "usb" ? IconUsb : IconCpu2,
          device.name,
          `${device.class.toUpperCase()} device from mapping ${device.mapping}`,
          device.class === "pci" && later("devices"),
        ),
      )}
      {spec.cd && row("cd drive", IconDisc, "CD", `${spec.cd}; boots if the disks do not`, later("cd"))}
      {spec.cloud?.keys &&
        row(
          "keys",
          IconKey,
          some(spec.cloud.keys.length, "SSH key"),
          spec.cloud.keys.map((key: string) => key.split(" ").slice(2).join(" ")).join(", "),
          later("cloud"),
        )}
      {/* The page of a container shows its variables with its program. */}
      {spec.env &&
        !edit &&
        row(
          "variables",
          IconVariable,
          some(Object.keys(spec.env).length, "variable"),
          variableLines(spec.env).replaceAll("\n", ", "),
          later("env"),
        )}
      {leaving.map((field) => (
        <li key={field} className="s3 small part">
          {field}: removed with the next restart
        </li>
      ))}
    </ul>
  );
}

/** How much of a disk is written. */
const Fill = ({ used, whole }: { used: number; whole: number }) => (
  <span className="row" title={`${size(used)} used`}>
    <Bar part={used / whole} /> {Math.round((used / whole) * 100)}%
  </span>
);

function Removal({ system, part }: { system: Thing; part: string }) {
  const action = part.includes(" ") && removal(system, part);
  return action ? (
    <Do action={action} label={<IconCircleMinus size={14} stroke={1.75} />} look="quiet s" />
  ) : (
    <span className="part-gap" />
  );
}

/** The action that removes a part, like `disk data`; `undefined` for the boot disk of a running guest. */
export function removal(system: Thing, part: string): Action | undefined {
  const [kind = "", name = ""] = part.split(" ");
  const { spec } = system;
  const isRunning = !isOff(system);
  const without = (label: string, patch: Json, about?: string): Action => ({
    ...change(system, patch),
    label,
    ask: about ? { title: `${label}?`, about } : undefined,
  });
  if (kind === "cd") return without("Eject CD", { cd: null });
  if (kind === "share") return without(`Remove share ${name}`, { shares: { [name]: null } });
  if (kind === "device")
    return without(
      `Remove device ${name}`,
      { devices: { [name]: null } },
      !isRunning
        ? undefined
        : spec.devices[name].class === "usb"
          ? "The guest loses the device at once."
          : "The guest keeps the device until its next restart.",
    );
  if (kind === "nic")
    return without(
      `Remove interface ${name}`,
      { nics: { [name]: null } },
      isRunning
        ? `The guest loses its connection to the network ${spec.nics[name].network ?? name} at once.`
        : undefined,
    );
  const disk = spec.disks[name];
  const isBoot = named(spec.disks)[0]?.name === name;
  if (isBoot && isRunning) return undefined;
  const effect = isBoot
    ? `${system.name} cannot start without its boot disk.`
    : !isRunning
      ? ""
      : spec.type === "container"
        ? "The container keeps the disk until its next restart."
        : "The guest loses the disk at once: unmount its file systems in the guest first.";
  return without(
    `Detach disk ${name}`,
    { disks: { [name]: null } },
    `${effect} The volume ${disk.pool}/${disk.volume} is kept; “Add disk” attaches it again.`.trim(),
  );
}

/** Rows that can be changed in their place. */
const EDITORS: Record<
  string,
  { label: (part: string) => string; Form: (props: FormProps & { name: string }) => React.ReactNode }
> = {
  size: { label: () => "Edit CPU and memory", Form: Size },
  firmware: { label: () => "Edit firmware and TPM", Form: Firmware },
  disk: { label: (part) => `Edit ${part}`, Form: DiskChange },
  nic: { label: (part) => `Edit ${part.replace("nic", "interface")}`, Form: NicChange },
};
const FORMS = {
  disk: { title: "Add disk", Form: Disk },
  nic: { title: "Add interface", Form: Nic },
  share: { title: "Add share", Form: Share },
  device: { title: "Add device", Form: Device },
  cd: { title: "Insert CD", Form: Disc },
};

function DiskChange({ system, name, close }: FormProps & { name: string }) {
  const { pool, volume, size_bytes: bytes } = system.spec.disks[name];
  const written = useVolumes(nodeOf(system)).find((one) => one.name === `${pool}/${volume}`)?.status.size_bytes;
  const pools = offered(useNow().of.pool ?? [], nodeOf(system));
  return (
    <>
      {system.spec.disks[name].bus === "sata" && !isOff(system) && (
        <div className="row">
          <span className="s2 grow">Virtio is faster than SATA.</span>
          <Do action={adapt(system.name)} look="s" />
        </div>
      )}
      <Form question={diskQuestion(system, name, bytes ?? written ?? 0, pools)} close={close} isInline />
    </>
  );
}

function NicChange({ system, name, close }: FormProps & { name: string }) {
  const { of } = useNow();
  return (
    <Form
      question={nicQuestion(
        system,
        name,
        offered(of.network ?? [], nodeOf(system)),
        (of.firewall ?? []).map((firewall) => firewall.name),
      )}
      close={close}
      isInline
    />
  );
}

/** The hardware with all that changes it; one form at a time. */
export function Hardware({ system }: { system: Thing }) {
  const [open, setOpen] = useState<string>();
  return (
    <>
      <Parts system={system} open={open} edit={setOpen} />
      <Additions system={system} open={open} setOpen={setOpen} />
    </>
  );
}

function Additions({
  system,
  open,
  setOpen,
}: {
  system: Thing;
  open: string | undefined;
  setOpen: (open: string | undefined) => void;
}) {
  const { identity } = useLink();
  const form = FORMS[open?.replace("add ", "") as keyof typeof FORMS];
  if (!may(identity?.scope, "write")) return null;
  if (form && open?.startsWith("add "))
    return (
      <div className="card stack" style={{ marginTop: 12 }}>
        <form.Form system={system} close={() => setOpen(undefined)} />
      </div>
    );
  return (
    <div className="row wrap" style={{ marginTop: 8 }}>
      {Object.entries(FORMS)
        .filter(([key]) => system.spec.type !== "container" || !["share", "device", "cd"].includes(key))
        .map(([key, { title }]) => (
          <button key={key} type="button" className="btn s" aria-expanded={false} onClick={() => setOpen(`add ${key}`)}>
            {title}
          </button>
        ))}
    </div>
  );
}

interface FormProps {
  system: Thing;
  close: () => void;
}

function Save({ system, close, patch, fault }: FormProps & { patch: Json; fault: string | undefined }) {
  const action = change(system, patch);
  const obstacle = useObstacle()(action);
  return (
    <>
      <div className="row">
        <Do action={action} look="pri" not={fault} done={close} />
        <button type="button" className="btn quiet" onClick={close}>
          Cancel
        </button>
      </div>
      {obstacle && <p className="s2 small">{obstacle}</p>}
      {!obstacle && !!statusOf(system).pid && (
        <p className="s2 small">Changes that the running guest cannot take apply with its next restart.</p>
      )}
    </>
  );
}

const CPU_MODELS = [
  { value: "x86-64-v2", label: "x86-64-v2: also runs on old nodes" },
  { value: "x86-64-v3", label: "x86-64-v3: with AVX2" },
  { value: "x86-64-v4", label: "x86-64-v4: with AVX-512" },
  { value: "host", label: "host: migrates only between identical CPUs" },
];

/** Sends only the fields that were changed here, so that changes of others are kept. */
function Size({ system, close }: FormProps) {
  const [from] = useState<Json>(system.spec);
  const [cpus, setCpus] = useState(String(from.cpus));
  const [limit, setLimit] = useState(String(from.cpu_max_percent ?? ""));
  const [reserve, setReserve] = useState(String(from.cpu_reserve_percent ?? ""));
  const [priority, setPriority] = useState<string>(from.priority ?? "normal");
  const [memory, setMemory] = useState(size(from.memory_bytes));
  const [autostart, setAutostart] = useState(!!from.autostart);
  const [order, setOrder] = useState(String(from.start_order ?? ""));
  const [model, setModel] = useState<string>(from.cpu_model ?? "host");
  const [features, setFeatures] = useState<string>(from.cpu_features?.join(", ") ?? "");
  const [hotplug, setHotplug] = useState(!!from.hotplug);
  const [hugepages, setHugepages] = useState(!!from.hugepages);
  const [numa, setNuma] = useState(String(from.numa_nodes ?? ""));
  const [queues, setQueues] = useState(String(from.nic_queues ?? ""));
  const [isLayered, setLayered] = useState(!!from.layered_disks);
  const [count, bytes, isContainer] = [Number(cpus), readSize(memory), from.type === "container"];
  const patch: Json = {};
  if (isLayered !== !!from.layered_disks) patch.layered_disks = isLayered;
  if (hotplug !== !!from.hotplug) patch.hotplug = hotplug;
  if (hugepages !== !!from.hugepages) patch.hugepages = hugepages;
  if (numa !== String(from.numa_nodes ?? "")) patch.numa_nodes = numa ? Number(numa) : null;
  if (queues !== String(from.nic_queues ?? "")) patch.nic_queues = queues ? Number(queues) : null;
  if (count !== from.cpus) patch.cpus = count;
  if (limit !== String(from.cpu_max_percent ?? "")) patch.cpu_max_percent = limit ? Number(limit) : null;
  if (reserve !== String(from.cpu_reserve_percent ?? "")) patch.cpu_reserve_percent = reserve ? Number(reserve) : null;
  if (priority !== (from.priority ?? "normal")) patch.priority = priority === "normal" ? null : priority;
  if (memory !== size(from.memory_bytes)) patch.memory_bytes = bytes;
  if (model !== (from.cpu_model ?? "host")) patch.cpu_model = model;
  if (features !== (from.cpu_features?.join(", ") ?? "")) patch.cpu_features = features.match(/[^\s,]+/g);
  if (order !== String(from.start_order ?? "")) patch.start_order = order ? Number(order) : null;
  if (autostart !== !!from.autostart) patch.autostart = autostart;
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
          <Tick checked={hotplug} change={() => setHotplug(!hotplug)} /> Hot-plug: add CPUs and memory without a restart
        </label>
      )}
      {!isContainer && (
        <label className="row">
          <Tick checked={hugepages} change={() => setHugepages(!hugepages)} /> Huge pages: the host must have reserved
          them
        </label>
      )}
      {isContainer && (
        <label className="row">
          <Tick checked={isLayered} change={() => setLayered(!isLayered)} /> Layered disks: snapshots copy nothing, and
          backups read only changes
        </label>
      )}
      <label className="row">
        <Tick checked={autostart} change={() => setAutostart(!autostart)} /> Start with the node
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
      <Save system={system} close={close} patch={patch} fault={fault} />
    </>
  );
}

function Firmware({ system, close }: FormProps) {
  const {
    os = "linux",
    firmware = "bios",
    secure_boot = false,
    tpm = false,
    clock = "utc",
    time_zone = null,
    watchdog = false,
    boot_from_cd = false,
  } = system.spec;
  const [from] = useState<Json>({ os, firmware, secure_boot, tpm, clock, time_zone, watchdog, boot_from_cd });
  const [now, setNow] = useState(from);
  const set = (fields: Json) => setNow({ ...now, ...fields });
  const patch = Object.fromEntries(Object.entries(now).filter(([field, value]) => value !== from[field]));
  const isChanged = Object.keys(patch).length > 0;
  const changesHardware = Object.keys(patch).some((field) => field !== "clock" && field !== "time_zone");
  return (
    <>
      <div className="pair">
        <NativeSelect
          label="Operating system"
          value={now.os}
          onChange={(event) => set({ os: event.target.value })}
          data={OPERATING_SYSTEMS}
        />
        <NativeSelect
          label="Firmware"
          value={now.firmware}
          onChange={(event) =>
            set({ firmware: event.target.value, secure_boot: from.secure_boot && event.target.value === "uefi" })
          }
          data={[
            { value: "bios", label: "BIOS" },
            { value: "uefi", label: "UEFI" },
          ]}
        />
      </div>
      <div className="pair">
        <NativeSelect
          label="Hardware clock"
          value={now.clock}
          onChange={(event) =>
            set({ clock: event.target.value, time_zone: event.target.value === "local" ? from.time_zone : null })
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
          <Tick checked={now.secure_boot} change={() => set({ secure_boot: !now.secure_boot })} /> Secure Boot: start
          only signed boot loaders
        </label>
      )}
      <label className="row">
        <Tick checked={now.tpm} change={() => set({ tpm: !now.tpm })} /> TPM 2.0: its keys are kept with the boot disk
      </label>
      <label className="row">
        <Tick checked={now.watchdog} change={() => set({ watchdog: !now.watchdog })} /> Watchdog: the guest can use it
        to be reset if it hangs
      </label>
      <label className="row">
        <Tick checked={now.boot_from_cd} change={() => set({ boot_from_cd: !now.boot_from_cd })} /> Boot from CD: try
        the drive before the disks
      </label>
      {from.tpm && changesHardware && (
        <p className="warn small wrapped">An encrypted disk may ask for its recovery key after this change.</p>
      )}
      <Save system={system} close={close} patch={patch} fault={isChanged ? undefined : "No changes yet."} />
    </>
  );
}

function Disk({ system, close }: FormProps) {
  const { of } = useNow();
  const own = named(system.spec.disks);
  const disks = own.map((disk) => disk.name as string);
  const pools = offered(of.pool ?? [], nodeOf(system));
  const [chosenPool, setPool] = useState<string>();
  const pool = chosenPool ?? preferred(pools, own[0]?.pool);
  const used = new Set(
    (of.system ?? []).flatMap((one) => named(one.spec.disks).map((disk) => `${disk.pool}/${disk.volume}`)),
  );
  const volumes = useVolumes(nodeOf(system)).filter((one) => !used.has(one.name));
  // The volume of a detached disk keeps its name: `web-data` was the disk `data` of `web`.
  const diskOf = (volume: string): string =>
    volume.startsWith(`${system.name}-`) ? volume.slice(system.name.length + 1) : volume;
  const detached = volumes.map(({ status }) => diskOf(status.volume));
  const [chosenVolume, setVolume] = useState("");
  const volume = volumes.find((one) => one.name === chosenVolume)?.status;
  const [typed, setName] = useState<string>();
  const name = typed ?? (volume ? free(diskOf(volume.volume), disks) : free("data", [...disks, ...detached]));
  const [text, setText] = useState("20 GiB");
  const bytes = readSize(text);
  const isContainer = system.spec.type === "container";
  const [mount, setMount] = useState("");
  const nowhere =
    isContainer && !mount.startsWith("/")
      ? "Enter the path in the container, like /var/lib/data; / for everything that it writes."
      : undefined;
  const fault = !name
    ? "Enter a name."
    : disks.includes(name)
      ? `Disk ${name} exists already.`
      : volume || bytes
        ? volume || pool
          ? nowhere
          : "No pool on this node works."
        : "Enter a size like 20 GiB.";
  const disk = volume ? { pool: volume.pool, volume: volume.volume } : { size_bytes: bytes, pool };
  return (
    <>
      {volumes.length > 0 && (
        <NativeSelect
          label="Volume"
          value={chosenVolume}
          onChange={(event) => setVolume(event.target.value)}
          data={[
            { value: "", label: "New volume" },
            ...volumes.map((one) => ({ value: one.name, label: `${one.name}, ${size(one.status.size_bytes)}` })),
          ]}
        />
      )}
      <div className="pair">
        <TextInput
          label="Name"
          value={name}
          onChange={(event) => setName(event.target.value)}
          autoComplete="off"
          spellCheck={false}
        />
        {!volume && <TextInput label="Size" value={text} onChange={(event) => setText(event.target.value)} />}
        {!volume && pools.length > 1 && (
          <NativeSelect label="Pool" value={pool} onChange={(event) => setPool(event.target.value)} data={pools} />
        )}
      </div>
      {isContainer && (
        <TextInput
          label="Mount path"
          placeholder="/var/lib/data"
          value={mount}
          onChange={(event) => setMount(event.target.value)}
          autoComplete="off"
          spellCheck={false}
        />
      )}
      <Save
        system={system}
        close={close}
        patch={{ disks: { [name]: { ...disk, mount: mount || undefined } } }}
        fault={fault}
      />
      {nowhere && <p className="s2 small">{nowhere}</p>}
    </>
  );
}

/** A directory that several systems use at the same time. */
function Share({ system, close }: FormProps) {
  // Shares that are being added stay selected until the change is saved.
  const [before] = useState<Json>(system.spec.shares ?? {});
  const shares = offered(
    (useOthers("share") ?? []).filter((share) => !before[share.name]),
    nodeOf(system),
  );
  const [picked, setPicked] = useState("");
  const [fixed, setFixed] = useState(false);
  const name = picked || preferred(shares);
  if (!name)
    return (
      <>
        <p>{nodeOf(system)} has no other share.</p>
        <div className="row">
          <Link to="/storage" className="btn">
            Create share
          </Link>
          <button type="button" className="btn quiet" onClick={close}>
            Cancel
          </button>
        </div>
      </>
    );
  return (
    <>
      <NativeSelect label="Share" value={name} onChange={(event) => setPicked(event.target.value)} data={shares} />
      <label className="row">
        <Tick checked={fixed} change={() => setFixed(!fixed)} /> Read-only
      </label>
      <Save
        system={system}
        close={close}
        patch={{ shares: { [name]: fixed ? { read_only: true } : {} } }}
        fault={undefined}
      />
    </>
  );
}

/** A PCI or USB device of the host. */
function Device({ system, close }: FormProps) {
  const [taken] = useState(Object.keys(system.spec.devices ?? {}));
  const mappings = offered(useOthers("mapping") ?? [], nodeOf(system));
  const [picked, setPicked] = useState("");
  const mapping = picked || preferred(mappings);
  if (!mapping)
    return (
      <>
        <p>{nodeOf(system)} has no PCI or USB device in a mapping.</p>
        <div className="row">
          <Link to="/nodes/$name" params={{ name: nodeOf(system) }} className="btn">
            Show devices
          </Link>
          <button type="button" className="btn quiet" onClick={close}>
            Cancel
          </button>
        </div>
      </>
    );
  const name = free(mapping, taken);
  return (
    <>
      <NativeSelect
        label="Mapping"
        description="A PCI device needs a restart. A system with devices can only be moved while it is off."
        value={mapping}
        onChange={(event) => setPicked(event.target.value)}
        data={mappings}
      />
      <Save
        system={system}
        close={close}
        patch={{ devices: { [name]: name === mapping ? {} : { mapping } } }}
        fault={undefined}
      />
    </>
  );
}

/** Images of CDs, from which systems are installed. */
function Disc({ system, close }: FormProps) {
  const discs = (useNow().of.image ?? [])
    .filter((image) => image.spec.format === "iso" && placeOn(image, nodeOf(system)))
    .map((image) => image.name);
  const [picked, setPicked] = useState("");
  const disc = picked || discs[0] || "";
  return (
    <>
      <NativeSelect label="Image" value={disc} onChange={(event) => setPicked(event.target.value)} data={discs} />
      <Save
        system={system}
        close={close}
        patch={{ cd: disc }}
        fault={
          !disc
            ? `No ISO image on ${nodeOf(system)}. Import one under Storage.`
            : disc === system.spec.cd
              ? "This CD is in the drive already."
              : undefined
        }
      />
    </>
  );
}

function Nic({ system, close }: FormProps) {
  const { of } = useNow();
  const networks = offered(of.network ?? [], nodeOf(system));
  const firewalls = (of.firewall ?? []).map((firewall) => firewall.name);
  const [picked, setNetwork] = useState("");
  const network = picked || preferred(networks);
  const [firewall, setFirewall] = useState("");
  const [wantsVhost, setVhost] = useState(false);
  const canVhost =
    !firewall &&
    system.spec.type !== "container" &&
    of.network?.find((one) => one.name === network)?.spec.uplink?.match(/^(ovs|vpp):/);
  const patch = {
    nics: newNic(
      system,
      network,
      canVhost && wantsVhost ? { model: "vhost_user", trusted: true } : { firewall: firewall || undefined },
    ),
  };
  return (
    <>
      <div className="pair">
        <NativeSelect
          label="Network"
          value={network}
          onChange={(event) => setNetwork(event.target.value)}
          data={networks}
        />
        <NativeSelect
          label="Firewall"
          value={firewall}
          onChange={(event) => setFirewall(event.target.value)}
          data={[{ value: "", label: "none" }, ...firewalls]}
        />
      </div>
      {canVhost && (
        <label className="row">
          <Tick checked={wantsVhost} change={() => setVhost(!wantsVhost)} /> vhost-user: needs DPDK and a restart; the
          guest can use any address
        </label>
      )}
      <Save
        system={system}
        close={close}
        patch={patch}
        fault={network ? undefined : `No network on ${nodeOf(system)} works.`}
      />
    </>
  );
}
