//! The hardware of a system, with changes that are pending until its next restart, and the forms that change it.

import {
  IconCircleMinus,
  IconCpu,
  IconCpu2,
  IconDatabase,
  IconDisc,
  IconFolderShare,
  IconKey,
  IconPencil,
  IconPower,
  IconShieldLock,
  IconUsb,
  IconVariable,
  IconWorld,
} from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useState } from "react";
import { type Action, may } from "../../api/action";
import { change } from "../../api/actions";
import { useConnection, useVolumes } from "../../api/live";
import { named, nodeOf, type Resource, statusOf } from "../../api/resource";
import { ActionButton, isTyping } from "../../components/ActionButton";
import { Bar } from "../../components/basics";
import { size, some } from "../../lib/format";
import { isOff } from "../../lib/states";
import { notesOf } from "../../lib/tags";
import { Device, Disc, Disk, DiskChange, type FormProps, Nic, NicChange, Share } from "./DeviceForms";
import { Firmware, Size } from "./MachineForms";
import { Variables } from "./Variables";

interface PartsProps {
  system: Resource<"system">;
  /** The row that is being changed in its place, like `disk data`; one at a time. */
  open?: string;
  /** Absent: the hardware is only shown. */
  edit?: (part: string | undefined) => void;
}

export function Parts({ system, open, edit }: PartsProps) {
  const { spec } = system;
  const { vm = {}, container = {} } = spec;
  const { identity } = useConnection();
  const isEdited = !!edit && may(identity?.scope, "write");
  const isOfStack = !!notesOf(system).tags.stack;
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
    // The compose file of an application decides everything except the size of a disk.
    const editor = isOfStack && !key.startsWith("disk ") ? undefined : EDITORS[key.split(" ")[0]!];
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
          {isEdited && !isOfStack && <Removal system={system} part={key} />}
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
  const cpus = statusOf(system).cpus_now ?? spec.cpus;
  const memory = statusOf(system).memory_now_bytes ?? spec.memory_bytes;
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
              vm.cpu_model && `CPU model ${[vm.cpu_model, ...(vm.cpu_features ?? [])].join(" + ")}`,
              spec.cpu_max_percent && `CPU limit ${spec.cpu_max_percent}%`,
              spec.cpu_reserve_percent && `${spec.cpu_reserve_percent}% reserved`,
              spec.priority && `${spec.priority} priority`,
              container.burst_cpus && "may use all CPUs",
              container.burst_memory && "may use half of the node's memory",
              container.layered_disks && "layered disks",
              vm.hotplug && "hot-plug",
              vm.hugepages && "huge pages",
              (vm.numa_nodes ?? 1) > 1 && `${vm.numa_nodes} NUMA nodes`,
              (vm.nic_queues ?? 1) > 1 && `${vm.nic_queues} network queues`,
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
      {edit &&
        row(
          "autostart",
          IconPower,
          "Start with the node",
          spec.autostart ? "yes" : "no",
          <ActionButton
            action={change(system, { autostart: !spec.autostart })}
            label={spec.autostart ? "Turn off" : "Turn on"}
            look="s"
          />,
        )}
      {spec.type !== "container" &&
        row(
          "firmware",
          IconShieldLock,
          vm.firmware === "uefi" ? "UEFI" : "BIOS",
          [
            vm.os === "windows" && "Windows",
            vm.secure_boot && "Secure Boot",
            vm.tpm && "TPM 2.0",
            vm.clock === "local" && `clock in ${vm.time_zone ?? "the node's time zone"}`,
            vm.watchdog && "watchdog",
            !!vm.boot?.length && `boots from ${vm.boot.join(", ")}`,
          ]
            .filter(Boolean)
            .join(", "),
          later("firmware", "secure-boot", "tpm", "os", "clock", "time-zone", "watchdog", "boot"),
        )}
      {disks.map((disk) => {
        const written = volumes.find((one) => one.name === `${disk.pool}/${disk.volume}`)?.status;
        const { ungrown_disks, state, observed, pending, problem, reason } = statusOf(system);
        const ungrown = ungrown_disks?.find((one) => one.name === disk.name);
        // A running guest enlarges its volume itself, which its pool only sees with the next scan.
        const isApplied = state === "running" && (observed ?? 0) >= system.version && !problem && !reason;
        const atLeast = isApplied && !pending?.includes(`disk ${disk.name}`) ? (disk.size_bytes ?? 0) : 0;
        const bytes = ungrown?.size_bytes ?? (written ? Math.max(written.size_bytes ?? 0, atLeast) : disk.size_bytes);
        const room = [size(bytes), disk.pool && `in ${disk.pool}`].filter(Boolean).join(" ");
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
          (ungrown && <span className="warn">cannot grow</span>) ||
            later(`disk ${disk.name}`) ||
            (written && <Fill used={written.allocated_bytes} whole={written.size_bytes} />),
        );
      })}
      {nics.map((nic) => {
        const about = [
          nic.name !== nic.network && `on ${nic.network}`,
          nic.address,
          nic.model !== "virtio" && nic.model?.replace("_", "-"),
          nic.rate && `at most ${nic.rate}`,
          nic.firewall && `behind ${nic.firewall}`,
          ...Object.values(nic.forwards ?? {}).map((ports) => `port ${ports.replace(":", " → ")}`),
          nic.mac,
        ]
          .filter(Boolean)
          .join(", ");
        return row(
          `nic ${nic.name}`,
          IconWorld,
          <Link to="/network/$name" params={{ name: nic.network ?? nic.name }}>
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
          `${device.class?.toUpperCase()} device from mapping ${device.mapping}`,
          device.class === "pci" && later("devices"),
        ),
      )}
      {vm.cd && row("cd drive", IconDisc, "CD", `${vm.cd.join(", ")}; boots if the disks do not`, later("cd"))}
      {vm.cloud_init?.keys &&
        row(
          "keys",
          IconKey,
          some(vm.cloud_init.keys.length, "SSH key"),
          vm.cloud_init.keys.map((key: string) => key.split(" ").slice(2).join(" ")).join(", "),
          later("cloud-init"),
        )}
      {/* The page of a container shows its variables with its program. */}
      {container.env &&
        !edit &&
        row(
          "variables",
          IconVariable,
          some(Object.keys(container.env).length, "variable"),
          <Variables key={system.uid} variables={container.env} />,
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

function Removal({ system, part }: { system: Resource<"system">; part: string }) {
  const action = part.includes(" ") && removal(system, part);
  return action ? (
    <ActionButton action={action} label={<IconCircleMinus size={14} stroke={1.75} />} look="quiet s" />
  ) : (
    <span className="part-gap" />
  );
}

/** The action that removes a part, like `disk data`; `undefined` for the boot disk of a running guest. */
export function removal(system: Resource<"system">, part: string): Action | undefined {
  const [kind = "", name = ""] = part.split(" ");
  const { spec } = system;
  const isRunning = !isOff(system);
  const without = (label: string, action: Action, about?: string): Action => ({
    ...action,
    label,
    ask: about ? { title: `${label}?`, about } : undefined,
  });
  if (kind === "cd") return without("Eject CD", change(system, { vm: { cd: null } }));
  if (kind === "share") return without(`Remove share ${name}`, change(system, { shares: { [name]: null } }));
  if (kind === "device")
    return without(
      `Remove device ${name}`,
      change(system, { devices: { [name]: null } }),
      !isRunning
        ? undefined
        : spec.devices?.[name]?.class === "usb"
          ? "The guest loses the device at once."
          : "The guest keeps the device until its next restart.",
    );
  if (kind === "nic")
    return without(
      `Remove interface ${name}`,
      change(system, { nics: { [name]: null } }),
      isRunning
        ? `The guest loses its connection to the network ${spec.nics?.[name]?.network ?? name} at once.`
        : undefined,
    );
  const disk = spec.disks?.[name] ?? {};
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
    change(system, { disks: { [name]: null } }),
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

/** The hardware with all that changes it; one form at a time. */
export function Hardware({ system }: { system: Resource<"system"> }) {
  const [open, setOpen] = useState<string>();
  const { stack } = notesOf(system).tags;
  if (stack)
    return (
      <>
        <Parts system={system} open={open} edit={setOpen} />
        <p className="s2 small">
          The compose file of{" "}
          <Link to="/applications/$name" params={{ name: stack }} className="link">
            application {stack}
          </Link>{" "}
          decides this, except for the size of a disk.
        </p>
      </>
    );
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
  system: Resource<"system">;
  open: string | undefined;
  setOpen: (open: string | undefined) => void;
}) {
  const { identity } = useConnection();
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
