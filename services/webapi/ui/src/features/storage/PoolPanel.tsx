//! A pool on one of its nodes: used space, volumes, and actions.

import { Modal, TextInput } from "@mantine/core";
import { useState } from "react";
import { may } from "../../api/action";
import { copyVolume, createVolume, expandVolume, resetTpm } from "../../api/actions";
import { refresh, useApi } from "../../api/client";
import { useConnection, useServers, useVolumes } from "../../api/live";
import { withPage } from "../../api/pageSecret";
import { type NodeStatus, named, nodeOf, type Resource, splitVolume } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import { isTenant } from "../../api/rights";
import { deleteVolume } from "../../api/trash";
import { sendVolume, volumeFile } from "../../api/upload";
import { Panel } from "../../app/Page";
import { followed, useObstacle } from "../../components/ActionButton";
import { Said, SystemLink } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Tags } from "../../components/Tags";
import { ask, type Field, FormButton, More, type Question, YES_NO } from "../../forms/FormDialog";
import { readSize, size, sizeOf, some, upper } from "../../lib/format";
import { counted, isFull, isShared, PARTS, type Part, usageOf } from "../../lib/poolUsage";
import { word } from "../../lib/spec";
import { isOff } from "../../lib/states";
import { ObjectActions } from "../objects";
import { DeleteDialog } from "../trash";
import { Upload, type Uploaded } from "./ImportImage";
import { RecoverPool } from "./RecoverPool";

const newVolume = (pool: string, node: string): Question =>
  ask({
    title: "New volume",
    isLocal: true,
    about: `Creates an empty volume in ${pool} on ${node}, which can be added to a system as a disk.`,
    fields: { name: { label: "Name" }, size: { label: "Size", value: "20 GiB" } },
    make: ({ name, size }) =>
      !name
        ? "Enter a name."
        : readSize(size)
          ? createVolume(node, pool, name, readSize(size)!)
          : "Enter a size like 20 GiB.",
  });

/** Uploads a file of this computer as a new volume. */
function UploadVolume({ pool, node }: { pool: string; node: string }) {
  const [isOpen, setOpen] = useState(false);
  const [file, setFile] = useState<File>();
  const [own, setName] = useState<string>();
  const volumes = useVolumes(node);
  const name = own ?? (file?.name ?? "").replace(/\.(qcow2|img|raw)$/, "").slice(0, 63);
  const isTaken = volumes.some((one) => one.name === `${pool}/${name}`);
  const fault = !file
    ? "Choose a disk image (qcow2 or raw)."
    : !name
      ? "Enter a name."
      : isTaken
        ? `Volume ${name} exists already.`
        : undefined;
  const send: Uploaded["send"] = async (tell, signal, say) => {
    const accepted = await sendVolume(node, `${pool}/${name}`, file!, tell, signal);
    await followed(accepted, (job) => say(upper(job.step || "checking")));
  };
  const close = () => {
    setOpen(false);
    setFile(undefined);
    setName(undefined);
  };
  return (
    <>
      <button type="button" className="btn s" aria-haspopup="dialog" onClick={() => setOpen(true)}>
        Upload volume
      </button>
      <Modal opened={isOpen} onClose={close} title={<b>Upload volume</b>} size={460} centered>
        <div className="stack">
          <p className="s2">
            Creates a volume in {pool} on {node}. Keep this page open during the upload.
          </p>
          <input type="file" aria-label="File" onChange={(event) => setFile(event.target.files?.[0])} />
          <TextInput
            label="Name"
            value={name}
            onChange={(event) => setName(event.target.value)}
            autoComplete="off"
            spellCheck={false}
          />
          <code className="cmd">{`acpctl --node ${word(node)} volume upload ${word(file?.name ?? "FILE")} ${word(`${pool}/${name || "NAME"}`)}`}</code>
          <Upload
            file={file}
            fault={fault}
            send={send}
            done={() => {
              refresh();
              close();
            }}
          />
        </div>
      </Modal>
    </>
  );
}

/** `node`: whose place is shown; absent: the fullest. */
export function PoolPanel({
  pool,
  node,
  close,
}: {
  pool: Resource<"pool">;
  node: string | undefined;
  close: () => void;
}) {
  const scope = useConnection().identity?.scope;
  const mayWrite = may(scope, "write");
  const failed = may(scope, "admin") ? pool.places.filter((one) => one.state === "failed") : [];
  const place =
    pool.places.find((one) => one.node === node) ??
    [...counted(pool)].sort((a, b) => usageOf(b).used - usageOf(a).used)[0];
  return (
    <Panel title={place && pool.places.length > 1 ? `${pool.name} on ${place.node}` : pool.name} close={close}>
      <Tags resource={pool} />
      {place && <Filling pool={pool} place={place} />}
      {failed.map((one) => (
        <RecoverPool key={one.node} name={pool.name} node={one.node} />
      ))}
      <div className="row wrap">
        {place?.state === "ready" && <FormButton question={newVolume(pool.name, place.node)} look="s" />}
        {mayWrite && place?.state === "ready" && <UploadVolume pool={pool.name} node={place.node} />}
        <ObjectActions resource={pool} />
      </div>
      {place && <Volumes pool={pool} node={place.node} />}
    </Panel>
  );
}

function Filling({ pool, place }: { pool: Resource<"pool">; place: NodeStatus<"pool"> }) {
  const room = usageOf(place);
  const { volumes = 0, images = 0 } = place.stats;
  const counts: Partial<Record<Part, number>> = { disks: volumes, images };
  const over = room.promised - room.whole;
  const days = useApi(
    "/v1/series/{kind}/{object}",
    { kind: "pool", object: pool.name, on: place.node, points: 1 },
    { refetchInterval: 60_000, enabled: !isTenant() },
  ).data?.full_in_days;
  return (
    <>
      {place.reason ? (
        <p className={place.state === "failed" ? "bad" : "warn"}>
          <Said text={upper(place.reason)} />
        </p>
      ) : (
        <p className="s2">
          {isFull(place) && <Glyph shape="warn" />} <b>{Math.round(room.used * 100)}% full</b>, {size(room.free)} free
        </p>
      )}
      <p className="s3 small wrapped">
        {[pool.spec.driver, place.status.path, isShared(pool) && "shared"].filter(Boolean).join(", ")}
      </p>
      {room.whole > 0 && (
        <>
          <div className="filling" data-full={isFull(place) || undefined}>
            {(Object.keys(PARTS) as Part[]).map((part) => (
              <i key={part} className={part} style={{ width: `${(room.bytes[part] / room.whole) * 100}%` }} />
            ))}
          </div>
          <ul>
            {(Object.keys(PARTS) as Part[]).map((part) => (
              <li key={part} className="row part">
                <i className={`swatch ${part}`} aria-hidden /> {upper(PARTS[part])}{" "}
                <span className="s3">{counts[part]}</span>
                <span className="end num">{size(room.bytes[part])}</span>
              </li>
            ))}
            <li className="row part">
              <i className="swatch" aria-hidden /> Free
              <span className="end num">{size(room.free)}</span>
            </li>
            <li className="row part sum">
              Allocated to disks{" "}
              <span className="s3">
                {Math.ceil((room.promised * 100) / room.whole)}%
                {pool.spec.provision_max_percent && `, limit ${pool.spec.provision_max_percent}%`}
              </span>
              <span className="end num">{size(room.promised)}</span>
            </li>
            {over > 0 && (
              <li className="warn small">Overcommitted by {size(over)}: the pool can be full before its disks are.</li>
            )}
            {days && (
              <li className={days <= 14 ? "warn small" : "s2 small"}>
                At last week’s rate, the pool is full in {some(days, "day")}.
              </li>
            )}
          </ul>
        </>
      )}
    </>
  );
}

/** The largest first. */
function Volumes({ pool, node }: { pool: Resource<"pool">; node: string }) {
  const { resources: systems } = useResourcesAt("system");
  const volumes = useVolumes(node)
    .filter(({ status }) => status.pool === pool.name)
    .sort((a, b) => b.status.allocated_bytes - a.status.allocated_bytes);
  const owner = (volume: string) =>
    systems.find(
      (one) =>
        (isShared(pool) || nodeOf(one) === node) &&
        named(one.spec.disks).some((disk) => `${disk.pool}/${disk.volume}` === volume),
    );
  return (
    <ul className="lines" style={{ margin: "8px 0 20px" }}>
      {volumes.map(({ uid, name, status }) => {
        const system = owner(name);
        return (
          <li key={uid} className="row" style={{ minHeight: 32 }}>
            <b className="ell">{status.volume}</b>
            <span className="s3 small ell">
              {system ? (
                <>
                  of <SystemLink name={system.name} />
                </>
              ) : (
                "unused"
              )}
            </span>
            <span className="s2 small end num">{sizeOf(status.allocated_bytes, status.size_bytes)}</span>
            <VolumeMore
              name={name}
              bytes={status.size_bytes}
              node={node}
              isUsed={!!system}
              isBusy={!!system && !isOff(system)}
            />
          </li>
        );
      })}
    </ul>
  );
}

/** `name`: with its pool. */
function VolumeMore({
  name,
  bytes,
  node,
  isUsed,
  isBusy,
}: {
  name: string;
  bytes: number;
  node: string;
  isUsed: boolean;
  isBusy: boolean;
}) {
  const { pool, volume } = splitVolume(name);
  const { resources: pools } = useResourcesAt("pool");
  const nodes = useServers().map((one) => one.name);
  const isAllowed = may(useConnection().identity?.scope, "write");
  const obstacle = useObstacle();
  return (
    <More
      look="quiet s"
      questions={[
        ask({
          title: "Expand",
          isLocal: true,
          about: "Expand the partition and the file system in the guest afterwards.",
          fields: { size: { label: "Size", value: size(bytes) } },
          make: ({ size }) =>
            (readSize(size) ?? 0) > bytes ? expandVolume(node, name, readSize(size)!) : "Enter a larger size.",
        }),
        ask({
          title: "Copy or move",
          about: isUsed
            ? "The system has to be stopped. To move its disks, move the system."
            : "To another pool or node, or in the same pool.",
          fields: {
            name: { label: "New name", value: `${volume}-copy` },
            pool: { label: "Pool", choices: pools.map((one) => one.name), value: pool },
            to: { label: "Node", choices: nodes, value: node },
            ...(isUsed ? {} : { move: { label: "Move: delete the original afterwards", choices: YES_NO } }),
          } as Record<"name" | "pool" | "to" | "move", Field>,
          make: ({ name: target, pool, to, move }) =>
            target ? copyVolume(node, name, to, `${pool}/${target}`, move === "yes") : "Enter a name.",
        }),
        isAllowed &&
          !isBusy && {
            title: "Download",
            href: withPage(volumeFile(node, name)),
            command: `acpctl --node ${word(node)} volume download ${word(name)} ${word(volume)}`,
          },
        !isBusy && {
          title: "Reset TPM",
          about:
            "Deletes the TPM that is stored with this disk, if it has one. Encrypted disks then need their recovery key.",
          make: () => resetTpm(name, node),
          danger: true,
        },
        !isUsed && {
          title: "Delete",
          danger: true,
          not: obstacle(deleteVolume(name, node)),
          dialog: (close: () => void) => (
            <DeleteDialog
              object={{ name, node }}
              contents={` with ${size(bytes)}`}
              remove={(purge) => deleteVolume(name, node, purge)}
              close={close}
            />
          ),
        },
      ]}
    />
  );
}
