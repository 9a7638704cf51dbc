//! Parts of the dialog that imports a virtual machine: file, devices, effects and progress.

import { NativeSelect } from "@mantine/core";
import {
  type Icon,
  IconArrowRight,
  IconBolt,
  IconDatabase,
  IconDeviceDesktop,
  IconFileZip,
  IconNetwork,
  IconPencil,
  IconUpload,
} from "@tabler/icons-react";
import { useRef } from "react";
import type { Resource } from "../../api/resource";
import type { ImportOptions, ImportPlan, NetworkChoice } from "../../api/schema";
import { Bar, Checkbox } from "../../components/basics";
import { Effect } from "../../components/Effect";
import type { Choice } from "../../forms/choices";
import { listed, size, sizeOf, some, span, upper } from "../../lib/format";
import { keepsMacs, needsGuestfish, oldDisks, oldNetworks, withoutOptions } from "./machineImport";
import { isResumed, type Running, type Upload } from "./useImport";

/** Value of a list that leaves an interface out. */
const LEFT_OUT = "";

/** Contents of the fields that the user has changed. */
export type Changes = Omit<ImportOptions, "cpus" | "memory_bytes"> & { cpus?: string; memory?: string };

export function FileBox({ file, about, choose }: { file?: File; about: string; choose: (file: File) => void }) {
  const input = useRef<HTMLInputElement>(null);
  const take = ({ target }: React.ChangeEvent<HTMLInputElement>) => {
    if (target.files?.[0]) choose(target.files[0]);
    // Otherwise the browser does not report the same file again.
    target.value = "";
  };
  return (
    <div className="stack">
      <div className="row import-file">
        <IconFileZip size={26} stroke={1.75} className="icon" />
        <span className="grow wrapped">
          <b className="box-title">{file?.name ?? "No file chosen"}</b>
          <small className="s2 small">
            {file ? (
              [size(file.size), about].filter(Boolean).join(", ")
            ) : (
              <span className="optional">Drop it anywhere on this page</span>
            )}
          </small>
        </span>
        <button
          type="button"
          className={file ? "btn" : "btn pri"}
          data-autofocus
          onClick={() => input.current?.click()}
        >
          {file ? "Another file" : "Choose file"}
        </button>
        <input ref={input} type="file" hidden onChange={take} />
      </div>
      <p className="s2 small">
        Supported: .ova, Proxmox VE backups (.vma, .vma.zst), and disks (.vhdx, .vmdk, .vdi, .qcow2, raw)
      </p>
    </div>
  );
}

export const Option = ({
  checked = false,
  change,
  disabled,
  children,
}: {
  checked?: boolean;
  change: (checked: boolean) => void;
  disabled?: boolean;
  children: string;
}) => (
  <label className="row import-option" inert={disabled}>
    <Checkbox checked={checked} change={() => change(!checked)} /> {children}
  </label>
);

interface DevicesProps {
  found: ImportPlan;
  plan: ImportPlan;
  options: ImportOptions;
  pools: Choice[];
  networks: Choice[];
  change: (more: Changes) => void;
}

/** The disks with their pool, and the old networks with the new ones. */
export function Devices({ found, plan, options, pools, networks, change }: DevicesProps) {
  const { without_disks: without = [], networks: mapped = [] } = options;
  // More is known about the disks after the upload.
  const disks = [...new Map([...oldDisks(found), ...oldDisks(plan)].map((disk) => [disk.id, disk])).values()];
  const old = oldNetworks(found);
  const toggle = (id: string) =>
    change({ without_disks: without.includes(id) ? without.filter((one) => one !== id) : [...without, id] });
  const connect = (from: NetworkChoice["from"], to: string) =>
    change({
      networks: mapped.map((one) =>
        one.from === from ? ({ from, to: to || undefined } satisfies NetworkChoice) : one,
      ),
    });
  return (
    <>
      <div>
        <h2 className="label">Disks</h2>
        {disks.map(({ id, size_bytes: bytes, isUnreadable }) => (
          <Device
            key={id}
            icon={IconDatabase}
            name={id}
            about={isUnreadable ? "cannot be read" : size(bytes) || "size not known yet"}
          >
            {disks.length > 1 && (
              <label className="row import-option">
                <Checkbox label={`Import ${id}`} checked={!without.includes(id)} change={() => toggle(id)} /> Import
              </label>
            )}
          </Device>
        ))}
      </div>
      <NativeSelect
        label="Pool"
        value={options.pool ?? undefined}
        onChange={(event) => change({ pool: event.target.value })}
        data={pools}
      />
      <div>
        <h2 className="label">Networks</h2>
        {mapped.map(({ from, to }) => {
          const { count = 1, macs = [] } = old.find((one) => one.from === from) ?? {};
          const name = from || (from === undefined ? "New interface" : "Interface");
          return (
            <Device
              key={name}
              icon={IconNetwork}
              name={name}
              about={count > 1 ? some(count, "interface") : (!options.new_macs && macs[0]) || "new MAC address"}
            >
              <NativeSelect
                aria-label={`Network for ${name}`}
                value={to ?? LEFT_OUT}
                onChange={(event) => connect(from, event.target.value)}
                data={[...networks, { value: LEFT_OUT, label: from === undefined ? "none" : "not imported" }]}
              />
            </Device>
          );
        })}
      </div>
    </>
  );
}

/** The settings that change or are unknown. The import waits until each one is accepted. */
export function Differences({ plan, options, change }: Pick<DevicesProps, "plan" | "options" | "change">) {
  const accepted = options.accept ?? [];
  const toggle = (key: string) => (isOn: boolean) =>
    change({ accept: isOn ? [...accepted, key] : accepted.filter((one) => one !== key) });
  if (!plan.differences.length) return null;
  return (
    <div>
      <h2 className="label">Changes to accept</h2>
      {plan.differences.map(({ key, text }) => (
        <Option key={key} checked={accepted.includes(key)} change={toggle(key)}>
          {`${key}: ${withoutOptions(text)}`}
        </Option>
      ))}
    </div>
  );
}

const Device = ({
  icon: Shape,
  name,
  about,
  children,
}: {
  icon: Icon;
  name: string;
  about: string;
  children: React.ReactNode;
}) => (
  <div className="import-device">
    <Shape size={17} stroke={1.75} className="icon s2" />
    <b className="ell" title={name}>
      {name}
    </b>
    <span className="s2 ell">{about}</span>
    {children && <IconArrowRight size={15} stroke={1.75} className="icon s2 optional" />}
    {children}
  </div>
);

/** `owner`: the system that has the old MAC addresses. */
export function Effects({
  upload,
  plan,
  options,
  owner,
  networks,
}: {
  upload: Upload;
  plan: ImportPlan;
  options: ImportOptions;
  owner?: string;
  networks: Resource<"network">[];
}) {
  const { file, node, received } = upload;
  const nics = plan.nics.filter((nic) => nic.network);
  const hasOldMacs = keepsMacs(plan, options);
  const isTouched = !options.keep_guest_unchanged && nics.length > 0 && !plan.omitted.some(needsGuestfish);
  const assigning = networks
    .filter(({ name, spec }) => spec.address && nics.some((nic) => nic.network === name))
    .map((one) => one.name);
  const emulated = [
    plan.disks.some((disk) => disk.bus === "sata") && "SATA",
    nics.some((nic) => !nic.is_virtio) && "e1000e",
  ].filter((one) => one !== false);
  return (
    <ul className="effects">
      <Effect
        icon={IconUpload}
        title={
          isResumed(upload)
            ? `The upload continues: ${node} has ${sizeOf(received, file.size)}`
            : `${size(file.size)} are uploaded to ${node}`
        }
      >
        keep this tab open; after an interruption, choose the same file to continue
      </Effect>
      {nics.length > 0 && (
        <Effect icon={IconNetwork} title={hasOldMacs ? "Its MAC addresses are kept" : "It gets new MAC addresses"}>
          {!hasOldMacs && owner && `${owner} has the old ones; `}
          {assigning.length
            ? `ACP assigns the IP addresses on ${listed(assigning)}; if the guest has a static one, check it before the first start`
            : hasOldMacs
              ? "a DHCP server gives it its old IP address"
              : "a DHCP server gives it a new IP address"}
        </Effect>
      )}
      <Effect
        icon={IconDeviceDesktop}
        title={`Boots with ${listed([...(plan.firmware ? [plan.firmware.toUpperCase()] : []), ...(emulated.length ? emulated : ["virtio"])])}`}
      >
        {emulated.length ? "most guests have drivers for them" : "the guest must have the virtio drivers"}
      </Effect>
      {isTouched && (
        <Effect icon={IconPencil} title="A Linux guest keeps its network settings">
          a udev rule keeps the names of its interfaces
        </Effect>
      )}
      {emulated.length > 0 && (
        <Effect icon={IconBolt} title="Switch to virtio later">
          for faster disks and network, with one restart
        </Effect>
      )}
    </ul>
  );
}

/** The warnings stand directly above the button, which stays in view on a phone. */
export function Warnings({ node, plan, options }: { node: string; plan: ImportPlan; options: ImportOptions }) {
  const [losesAddresses, hasOldMacs] = [plan.omitted.some(needsGuestfish), keepsMacs(plan, options)];
  if (!losesAddresses && !hasOldMacs) return null;
  return (
    <ul className="effects">
      {losesAddresses && (
        <Effect title="A Linux guest may lose its static IP addresses">
          to keep them, first run on node {node}: <code className="import-install">apt install guestfish</code>
        </Effect>
      )}
      {hasOldMacs && <Effect title="Shut down the original first">both use the same MAC addresses</Effect>}
    </ul>
  );
}

export function Status({ running: { progress, leftMs, job }, bytes }: { running: Running; bytes: number }) {
  const sent = progress?.sent ?? 0;
  const left = leftMs === undefined ? "" : `, about ${span(Math.max(1000, leftMs)).replace(/\.\d/, "")} left`;
  const uploading = progress?.isWaiting
    ? `Waiting for the connection, ${sizeOf(sent, bytes)} sent`
    : `Sent ${sizeOf(sent, bytes)}${left}`;
  return (
    <>
      <p className="busy num wrapped">
        {job ? `${upper(job.step || "importing")}${job.percent ? ` ${job.percent}%` : ""}` : uploading}
      </p>
      <Bar part={job ? (job.percent ?? 0) / 100 : sent / bytes} look="busy" />
    </>
  );
}
