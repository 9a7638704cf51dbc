//! The dialog that imports a virtual machine from a file: the form at the left, the effects and the equivalent command at the right.

import { Modal, NativeSelect, TextInput } from "@mantine/core";
import { useDebouncedValue } from "@mantine/hooks";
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
import { useQuery } from "@tanstack/react-query";
import { useNavigate } from "@tanstack/react-router";
import { useEffect, useRef, useState } from "react";
import * as actions from "../actions";
import { link } from "../api/link";
import { useIsPhone, useMembers, useNow } from "../api/live";
import { inWords, statusOf } from "../api/problem";
import { type Json, placeOn, type Thing } from "../api/shapes";
import { beginImport, PART_BYTES, type Progress, sendImport } from "../api/upload";
import { type Choice, offered } from "../choices";
import {
  defaultOptions,
  fileFault,
  type ImportOptions,
  type ImportPlan,
  importCommand,
  keepsMacs,
  macOwner,
  needsGuestfish,
  oldDisks,
  oldNetworks,
  uploadName,
  withoutOptions,
} from "../import";
import { type Progress as Moment, timeLeft } from "../jobs";
import { roomOf } from "../room";
import { memberLook } from "../states";
import { listed, nameFault, readSize, size, sizeOf, some, span, upper } from "../words";
import { Bar, Said, Tick, Waiting } from "./bits";
import { Cmd } from "./cmd";
import { perform, useObstacle } from "./do";
import { FileDrop } from "./drop";
import { Effect } from "./effects";

/** Pause after the last keystroke before the plan is requested again. */
const TYPED_MS = 300;
const [CPUS_MAX, MEMORY_MIN] = [255, 32 * 1024 ** 2];
/** Value of a list that leaves an interface out. */
const LEFT_OUT = "";

/** A file whose first part is on a node. */
interface Upload {
  file: File;
  node: string;
  name: string;
  /** Bytes that the node had after the first part. */
  received: number;
  /** The plan without options. */
  found: ImportPlan;
}
type Place = Pick<Upload, "node" | "name">;

/** More than the first part is there only after an earlier upload. */
const isResumed = ({ received }: Upload): boolean => received > PART_BYTES;
const fileOf = (file: File) => ({ file_name: file.name, file_bytes: file.size });
const send = <T,>({ method, path, body }: actions.Action) => link.call<T>(method, path, body);
const planOf = async ({ node, name }: Place, file: File, options?: ImportOptions) =>
  (await send<ImportPlan>(actions.planImport(node, name, { ...fileOf(file), options }))).body;
/** Errors are ignored, because the node discards idle uploads after a day. */
const discard = ({ node, name }: Place) => send(actions.discardUpload(node, name)).catch(() => {});

/** Uploads the first part of a file, and asks the node what it contains. */
function useUpload(file: File | undefined, node: string) {
  const [state, setState] = useState<{
    file?: File;
    node?: string;
    upload?: Upload;
    refused?: string;
    isWaiting?: boolean;
  }>({});
  const place = useRef<Place>(undefined);
  // The same file may be chosen again while its upload is being discarded.
  const discarded = useRef<Promise<unknown>>(undefined);
  const forget = () => {
    if (place.current) discarded.current = discard(place.current);
    place.current = undefined;
  };
  useEffect(() => {
    if (!file || !node) return;
    const reading = new AbortController();
    const tell = (more: typeof state) => reading.signal.aborted || setState({ file, node, ...more });
    const read = async () => {
      const fault = fileFault(file);
      if (fault) throw new Error(fault);
      const [name] = await Promise.all([uploadName(file), discarded.current]);
      reading.signal.throwIfAborted();
      place.current = { node, name };
      const received = await beginImport(node, name, file, () => tell({ isWaiting: true }), reading.signal);
      // A machine without a usable name has no plan until it gets one.
      const found = await planOf({ node, name }, file).catch((error) =>
        planOf({ node, name }, file, { as: "imported" }).catch(() => Promise.reject(error)),
      );
      tell({ upload: { file, node, name, received, found } });
    };
    read().catch((error) => tell({ refused: inWords(error) }));
    return () => reading.abort();
  }, [file, node]);
  return { ...(state.file === file && state.node === node ? state : {}), forget };
}

interface Running {
  cancel: AbortController;
  progress?: Progress;
  leftMs?: number;
  /** Present as soon as the upload is complete. */
  job?: Json;
}

/** Uploads the rest of the file, starts the import, and follows its job. */
function useImport() {
  const [running, setRunning] = useState<Running>();
  const [refused, setRefused] = useState("");
  const current = useRef<AbortController>(undefined);
  const isUploading = !!running && !running.job;
  // An upload ends with its dialog, and the node keeps what it has received. A job continues.
  useEffect(() => () => current.current?.abort(), []);
  useEffect(() => {
    if (!isUploading) return;
    const stay = (event: BeforeUnloadEvent) => event.preventDefault();
    addEventListener("beforeunload", stay);
    return () => removeEventListener("beforeunload", stay);
  }, [isUploading]);

  const run = async ({ node, name, file }: Upload, action: actions.Action, done: () => void) => {
    const cancel = new AbortController();
    current.current = cancel;
    let first: Moment | undefined;
    const tell = (progress: Progress) => {
      const now = { ms: Date.now(), percent: (100 * progress.sent) / file.size };
      first = progress.isWaiting ? undefined : (first ?? now);
      setRunning({ cancel, progress, leftMs: first && timeLeft(first, now) });
    };
    setRefused("");
    setRunning({ cancel });
    try {
      await sendImport(node, name, file, tell, cancel.signal);
      setRunning({ cancel, job: {} });
      await perform(action, (job) => setRunning({ cancel, job }));
      if (!cancel.signal.aborted) done();
    } catch (error) {
      if (!cancel.signal.aborted) setRefused(inWords(error));
    }
    setRunning(undefined);
  };
  return { running, refused, run, clear: () => setRefused("") };
}

/** Contents of the fields that the user has changed. */
type Changes = Omit<ImportOptions, "cpus" | "memory_bytes"> & { cpus?: string; memory?: string };

/** `dropped`: a file that was dropped on the page. */
export default function ImportMachine({ dropped, close }: { dropped?: File; close: () => void }) {
  const { of, complete } = useNow();
  const navigate = useNavigate();
  const systems = of.system ?? [];
  const online = useMembers()
    .filter((one) => memberLook(one).glyph === "runs")
    .map((one) => one.name);
  const [file, setFile] = useState(dropped);
  // The upload is on this node, so the default must not change when other nodes come and go.
  const [node, setNode] = useState("");
  const usable = online.find((one) => offered(of.pool ?? [], one).some((pool) => !pool.disabled)) ?? online[0];
  if (!node && complete && usable) setNode(usable);
  const { upload, refused: unusable, isWaiting, forget } = useUpload(file, node);
  const { running, refused, run, clear } = useImport();
  const [changes, setChanges] = useState<Changes>({});
  const [start, setStart] = useState(false);
  const change = (more: Changes) => setChanges((now) => ({ ...now, ...more }));
  const found = upload?.found;

  const [pools, networks] = [offered(of.pool ?? [], node), offered(of.network ?? [], node)];
  const { cpus, memory, ...chosen } = changes;
  const faults = {
    name: chosen.as === undefined || running ? undefined : chosen.as ? nameFault(chosen.as, systems) : "Enter a name.",
    cpus:
      cpus === undefined || (/^[1-9]\d*$/.test(cpus) && Number(cpus) <= CPUS_MAX)
        ? undefined
        : `Enter 1 to ${CPUS_MAX} CPUs.`,
    memory: memory === undefined || (readSize(memory) ?? 0) >= MEMORY_MIN ? undefined : "Enter a size like 4 GiB.",
  };
  const mistake = faults.name ?? faults.cpus ?? faults.memory;
  const options: ImportOptions = {
    ...(found && defaultOptions(found, systems, pools, networks)),
    ...chosen,
    cpus: Number(cpus) || undefined,
    memory_bytes: memory ? readSize(memory) : undefined,
  };

  const wanted = JSON.stringify(options);
  const [settled] = useDebouncedValue(wanted, TYPED_MS);
  const planned = useQuery({
    queryKey: ["import", node, upload?.name, settled],
    queryFn: () => planOf(upload!, upload!.file, JSON.parse(settled)),
    enabled: !!upload && !mistake && !running && settled === wanted,
    placeholderData: (last, query) =>
      query?.queryKey[1] === node && query.queryKey[2] === upload?.name ? last : undefined,
    gcTime: 0,
  });
  const plan = planned.data ?? found;
  const isChecked = settled === wanted && !planned.isPlaceholderData && !planned.isPending;
  const problems = !upload || running || mistake || !isChecked ? [] : (planned.data?.problems ?? []);

  const action = {
    ...actions.startImport(node, upload?.name ?? "", { ...(file && fileOf(file)), options, start }),
    command: importCommand(node, file?.name ?? "FILE", options, start),
  };
  const obstacle =
    useObstacle()(action) ??
    (complete && !online.includes(node) ? (node ? `${node} is not online.` : "No node is online.") : undefined);
  const isReady =
    !!upload && !obstacle && !mistake && isChecked && !problems.length && statusOf(planned.error) !== 400 && !running;
  const submit = () => {
    if (!isReady) return;
    // The defaults would change when the new system appears.
    change({ as: options.as, pool: options.pool, networks: options.networks, new_macs: options.new_macs });
    void run(upload, action, () => void navigate({ to: "/systems/$name", params: { name: options.as! } }));
  };
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => (event.ctrlKey || event.metaKey) && event.key === "Enter" && submit();
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  });

  const choose = (next: File) => {
    // The same file continues its upload.
    if (next.name !== file?.name || next.size !== file.size || next.lastModified !== file.lastModified) {
      forget();
      setChanges({});
    }
    clear();
    setFile(next);
  };
  const moveTo = (next: string) => {
    forget();
    setChanges(({ pool: _pool, networks: _networks, ...rest }) => rest);
    setNode(next);
  };
  const cancel = () => {
    running?.cancel.abort();
    forget();
    close();
  };
  const isUploading = !!running && !running.job;
  const omitted = plan?.omitted.filter((one) => !needsGuestfish(one)) ?? [];
  const owner = found && !running ? macOwner(found, systems) : undefined;

  return (
    // A key or a stray click must not end or discard an upload that has taken an hour.
    <Modal
      opened
      onClose={running || refused || (upload && isResumed(upload)) ? close : cancel}
      closeOnEscape={!isUploading && link.state !== "signed-out"}
      closeOnClickOutside={!file}
      withCloseButton={false}
      size={984}
      padding={0}
      yOffset="8vh"
      fullScreen={useIsPhone()}
      attributes={{ content: { "aria-label": "Import a virtual machine" } }}
      transitionProps={{ duration: 120 }}
    >
      <FileDrop title="Drop the file to import it" take={running ? undefined : choose} />
      <div className="create import">
        <fieldset className="create-form" disabled={!!running}>
          <h1 className="say">Import a virtual machine</h1>
          <FileBox
            file={file}
            about={
              found
                ? some(oldDisks(found).length, "disk")
                : unusable
                  ? ""
                  : isWaiting
                    ? "waiting for the connection"
                    : "reading"
            }
            choose={choose}
          />
          {unusable ? (
            <p className="bad wrapped" role="alert">
              <Said text={unusable.startsWith(file!.name) ? unusable : upper(unusable)} />
            </p>
          ) : (
            file && !found && <Waiting rows={6} />
          )}
          {found && (
            <div className="pair import-size">
              <TextInput
                label="Name"
                value={options.as}
                onChange={(event) => change({ as: event.target.value })}
                error={faults.name}
                spellCheck={false}
                autoComplete="off"
              />
              <div className="pair">
                <TextInput
                  label="CPUs"
                  inputMode="numeric"
                  value={cpus ?? found.cpus}
                  onChange={(event) => change({ cpus: event.target.value })}
                  error={faults.cpus}
                />
                <TextInput
                  label="Memory"
                  value={memory ?? size(found.memory_bytes)}
                  onChange={(event) => change({ memory: event.target.value })}
                  error={faults.memory}
                />
              </div>
            </div>
          )}
          {(online.length > 1 || (!!node && !online.includes(node))) && (
            <NativeSelect
              label="Node"
              value={node}
              onChange={(event) => moveTo(event.target.value)}
              data={[...new Set([...online, node])]}
            />
          )}
          {found && plan && (
            <>
              <Devices
                found={found}
                plan={plan}
                options={options}
                pools={pools.map((one) => withRoom(one, of.pool ?? [], node))}
                networks={networks}
                change={change}
              />
              {omitted.length > 0 && <p className="s2 small wrapped">Not imported: {omitted.join("; ")}.</p>}
              <details>
                <summary>More: firmware, clock, drivers, MAC addresses</summary>
                <div className="pair">
                  <NativeSelect
                    label="Firmware"
                    value={options.firmware ?? ""}
                    onChange={(event) => change({ firmware: (event.target.value || undefined) as Changes["firmware"] })}
                    data={[
                      {
                        value: "",
                        label: found.firmware
                          ? `as it was: ${found.firmware.toUpperCase()}`
                          : "detect from the boot disk",
                      },
                      { value: "bios", label: "BIOS" },
                      { value: "uefi", label: "UEFI" },
                    ]}
                  />
                  <NativeSelect
                    label="Hardware clock"
                    value={options.clock ?? found.clock}
                    onChange={(event) => change({ clock: event.target.value as Changes["clock"] })}
                    data={[
                      { value: "utc", label: "UTC" },
                      { value: "local", label: "local time, for Windows" },
                    ]}
                  />
                </div>
                <Option checked={options.virtio} change={(virtio) => change({ virtio })}>
                  Use virtio; the guest must have the drivers
                </Option>
                <Option checked={options.new_macs} change={(on) => change({ new_macs: on })}>
                  New MAC addresses, for a copy that runs next to the original
                </Option>
                <Option checked={options.untouched} change={(untouched) => change({ untouched })}>
                  Change nothing inside the guest
                </Option>
              </details>
            </>
          )}
        </fieldset>
        <div className="create-plan">
          <h2 className="box-title">What happens</h2>
          {upload && plan ? (
            <Effects upload={upload} plan={plan} options={options} owner={owner} networks={of.network ?? []} />
          ) : (
            <ul className="effects">
              <Effect title="Shut down the original first">then export it, or copy its disk</Effect>
              <Effect icon={IconFileZip} title="The file is read before the upload">
                you see what it contains, and choose pool and networks
              </Effect>
            </ul>
          )}
          <div className="grow" />
          {found && (
            <Option checked={start} change={setStart} disabled={!!running}>
              Start after the import
            </Option>
          )}
          {found && <Cmd text={action.command} />}
          <div className="stack create-buttons">
            {(refused || obstacle || problems.length > 0 || (planned.error && !running)) && (
              <div className="refused wrapped" role="alert">
                {[
                  ...new Set([
                    refused,
                    ...(running ? [] : [obstacle, ...problems, planned.error && inWords(planned.error)]),
                  ]),
                ].map(
                  (text) =>
                    text && (
                      <p key={text}>
                        <Said text={upper(withoutOptions(text))} />
                      </p>
                    ),
                )}
              </div>
            )}
            {upload && plan && !running && <Warnings node={node} plan={plan} options={options} />}
            {running && upload && <Status running={running} bytes={upload.file.size} />}
            {running?.job ? (
              <div className="row wrap">
                <button type="button" className="btn pri" onClick={close}>
                  Continue in the background
                </button>
                {running.job.cancellable && (
                  <button
                    type="button"
                    className="btn quiet"
                    onClick={() => void perform(actions.cancelJob(running.job.id, node))}
                  >
                    Cancel
                  </button>
                )}
              </div>
            ) : (
              <div className="row wrap">
                {!running && (
                  <button type="button" className="btn pri big" disabled={!isReady} onClick={submit}>
                    Upload and import
                  </button>
                )}
                <button type="button" className={running ? "btn" : "btn quiet"} onClick={cancel}>
                  {running ? "Cancel upload" : "Cancel"}
                </button>
                {!running && <kbd className="end optional">Ctrl ↵</kbd>}
              </div>
            )}
          </div>
        </div>
      </div>
    </Modal>
  );
}

function withRoom(choice: Choice, pools: Thing[], node: string): Choice {
  const place = placeOn(pools.find((one) => one.name === choice.value)!, node);
  return place?.stats.capacity_bytes && choice.label === choice.value
    ? { ...choice, label: `${choice.value} (${size(roomOf(place).free)} free)` }
    : choice;
}

function FileBox({ file, about, choose }: { file?: File; about: string; choose: (file: File) => void }) {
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

const Option = ({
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
    <Tick checked={checked} change={() => change(!checked)} /> {children}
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
function Devices({ found, plan, options, pools, networks, change }: DevicesProps) {
  const { without_disks: without = [], networks: mapped = [] } = options;
  // More is known about the disks after the upload.
  const disks = [...new Map([...oldDisks(found), ...oldDisks(plan)].map((disk) => [disk.id, disk])).values()];
  const old = oldNetworks(found);
  const toggle = (id: string) =>
    change({ without_disks: without.includes(id) ? without.filter((one) => one !== id) : [...without, id] });
  const connect = (from: string | undefined, to: string) =>
    change({ networks: mapped.map((one) => (one.from === from ? { from, to: to || undefined } : one)) });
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
                <Tick label={`Import ${id}`} checked={!without.includes(id)} change={() => toggle(id)} /> Import
              </label>
            )}
          </Device>
        ))}
      </div>
      <NativeSelect
        label="Pool"
        value={options.pool}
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
function Effects({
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
  networks: Thing[];
}) {
  const { file, node, received } = upload;
  const nics = plan.nics.filter((nic) => nic.network);
  const hasOldMacs = keepsMacs(plan, options);
  const isTouched = !options.untouched && nics.length > 0 && !plan.omitted.some(needsGuestfish);
  const assigning = networks
    .filter(({ name, spec }) => spec.address && nics.some((nic) => nic.network === name))
    .map((one) => one.name);
  const emulated = [
    plan.disks.some((disk) => !disk.is_virtio) && "SATA",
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
function Warnings({ node, plan, options }: { node: string; plan: ImportPlan; options: ImportOptions }) {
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

function Status({ running: { progress, leftMs, job }, bytes }: { running: Running; bytes: number }) {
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
