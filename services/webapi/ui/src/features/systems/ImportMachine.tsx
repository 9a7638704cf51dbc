//! The dialog that imports a virtual machine from a file: the form at the left, the effects and the equivalent command at the right.

import { Modal, NativeSelect, TextInput } from "@mantine/core";
import { useDebouncedValue } from "@mantine/hooks";
import { IconFileZip } from "@tabler/icons-react";
import { useQuery } from "@tanstack/react-query";
import { useNavigate } from "@tanstack/react-router";
import { useEffect, useState } from "react";
import * as actions from "../../api/actions";
import { connection } from "../../api/connection";
import { useServers } from "../../api/live";
import { inWords, statusOf } from "../../api/problem";
import { placeOn, type Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { fullName } from "../../api/rights";
import type { ImportOptions } from "../../api/schema";
import { perform, useObstacle } from "../../components/ActionButton";
import { Said, Waiting } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Effect } from "../../components/Effect";
import { FileDrop } from "../../components/FileDrop";
import { type Choice, chosenIn, FIRMWARES, offered, oneOf } from "../../forms/choices";
import { nameFault, readSize, size, some, upper } from "../../lib/format";
import { useIsPhone } from "../../lib/hooks";
import { usageOf } from "../../lib/poolUsage";
import { memberStyle } from "../../lib/states";
import { type Changes, Devices, Differences, Effects, FileBox, Option, Status, Warnings } from "./ImportParts";
import {
  defaultOptions,
  importCommand,
  inDialog,
  macOwner,
  needsGuestfish,
  oldDisks,
  withoutOptions,
} from "./machineImport";
import { fileOf, isResumed, planOf, useImport, useUpload } from "./useImport";

/** Pause after the last keystroke before the plan is requested again. */
const TYPED_MS = 300;
const [CPUS_MAX, MEMORY_MIN] = [255, 32 * 1024 ** 2];

/** `dropped`: a file that was dropped on the page. */
export default function ImportMachine({ dropped, close }: { dropped?: File; close: () => void }) {
  const { resources: systems, ready: complete } = useResources("system");
  const allPools = useResources("pool").resources;
  const allNetworks = useResources("network").resources;
  const navigate = useNavigate();
  const online = useServers()
    .filter((one) => memberStyle(one).glyph === "runs")
    .map((one) => one.name);
  const [file, setFile] = useState(dropped);
  // The upload is on this node, so the default must not change when other nodes come and go.
  const [node, setNode] = useState("");
  const usable = online.find((one) => offered(allPools, one).some((pool) => !pool.disabled)) ?? online[0];
  if (!node && complete && usable) setNode(usable);
  const { upload, refused: unusable, isWaiting, forget } = useUpload(file, node);
  const { running, refused, run, clear } = useImport();
  const [changes, setChanges] = useState<Changes>({});
  const [start, setStart] = useState(false);
  const change = (more: Changes) => setChanges((now) => ({ ...now, ...more }));
  // The defaults depend on the machine, if the file has several.
  const machine = changes.machine ?? upload?.found.machines[0];
  const isFirst = machine === upload?.found.machines[0];
  const other = useQuery({
    queryKey: ["import-machine", node, upload?.name, machine],
    queryFn: () => planOf(upload!, upload!.file, { machine }),
    enabled: !!upload && !isFirst,
    staleTime: Number.POSITIVE_INFINITY,
    gcTime: 0,
  });
  const found = isFirst ? upload?.found : other.data;

  const [pools, networks] = [offered(allPools, node), offered(allNetworks, node)];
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
    machine,
    cpus: Number(cpus) || undefined,
    memory_bytes: memory ? readSize(memory) : undefined,
  };

  options.as &&= fullName(options.as);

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
    ...actions.startImport(node, upload?.name ?? "", { ...fileOf(file ?? { name: "", size: 0 }), options, start }),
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
      closeOnEscape={!isUploading && connection.state !== "signed-out"}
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
          {upload && machine && (
            <NativeSelect
              label="Machine"
              value={machine}
              onChange={(event) => setChanges({ machine: event.target.value })}
              data={upload.found.machines}
            />
          )}
          {found && (
            <div className="pair import-size">
              <TextInput
                label="Name"
                value={chosen.as ?? options.as ?? ""}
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
                pools={pools.map((one) => withRoom(one, allPools, node))}
                networks={networks}
                change={change}
              />
              <Differences plan={plan} options={options} change={change} />
              {omitted.length > 0 && <p className="s2 small wrapped">Not imported: {omitted.join("; ")}.</p>}
              <details>
                <summary>More: firmware, clock, drivers, MAC addresses</summary>
                <div className="pair">
                  <NativeSelect
                    label="Firmware"
                    value={options.firmware ?? ""}
                    onChange={(event) => change({ firmware: chosenIn(FIRMWARES, event.target.value) })}
                    data={[
                      {
                        value: "",
                        label: found.firmware
                          ? `as it was: ${found.firmware.toUpperCase()}`
                          : "detect from the boot disk",
                      },
                      ...FIRMWARES,
                    ]}
                  />
                  <NativeSelect
                    label="Hardware clock"
                    value={options.clock ?? found.clock}
                    onChange={(event) => change({ clock: oneOf(["utc", "local"], event.target.value) })}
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
                <Option
                  checked={options.keep_guest_unchanged}
                  change={(isKept) => change({ keep_guest_unchanged: isKept })}
                >
                  Change nothing inside the guest
                </Option>
              </details>
            </>
          )}
        </fieldset>
        <div className="create-plan">
          <h2 className="box-title">What happens</h2>
          {upload && plan ? (
            <Effects upload={upload} plan={plan} options={options} owner={owner} networks={allNetworks} />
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
                    ...(running ? [] : [obstacle, ...problems.map(inDialog), planned.error && inWords(planned.error)]),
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
                    onClick={() => void perform(actions.cancelJob(running.job?.id ?? "", node))}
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

function withRoom(choice: Choice, pools: Resource<"pool">[], node: string): Choice {
  const place = placeOn(pools.find((one) => one.name === choice.value)!, node);
  return place?.stats.capacity_bytes && choice.label === choice.value
    ? { ...choice, label: `${choice.value} (${size(usageOf(place).free)} free)` }
    : choice;
}
