//! Storage: pools and images by node, shares and disks.

import { Modal } from "@mantine/core";
import { Link, useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { useCallback, useState } from "react";
import { may } from "../../api/action";
import { change, deleteImage } from "../../api/actions";
import { useConnection, useServers } from "../../api/live";
import { named, nodeOf, placeOn, type Resource } from "../../api/resource";
import { useResources, useResourcesAt } from "../../api/resources";
import type { ImageFormat, Node } from "../../api/schema";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { ActionButton } from "../../components/ActionButton";
import { Head, Meter, Waiting } from "../../components/basics";
import { Dialog } from "../../components/Dialog";
import { Glyph } from "../../components/Glyph";
import { ByNode, SystemNames } from "../../components/SystemNames";
import { FormButton, type Question } from "../../forms/FormDialog";
import { useAt } from "../../lib/at";
import { listed, Some, size, sizeOf, some } from "../../lib/format";
import { counted, isFull, isShared, PARTS, type Part, usageOf } from "../../lib/poolUsage";
import { partGlyph, silentNodes } from "../../lib/states";
import { HealthLines, useScore } from "../alarms";
import { NewButton, ResourceSections } from "../objects";
import { isSmallSite } from "../overview";
import { Devices, emptyDevices } from "./Devices";
import { ImportImage } from "./ImportImage";
import { PoolPanel } from "./PoolPanel";

function sentence(pools: Resource<"pool">[]): string {
  const failed = pools.filter((pool) => pool.places.some((place) => place.state === "failed")).length;
  const full = pools.filter((pool) => pool.places.some(isFull)).length;
  const words = [
    full && `${Some(full, "pool is", "pools are")} nearly full.`,
    failed && `${Some(failed, "pool has", "pools have")} failed on some nodes.`,
  ];
  return words.filter(Boolean).join(" ") || (pools.length ? "All pools have free space." : "No pools yet.");
}

export function StoragePage() {
  const { name } = useParams({ strict: false });
  const { show } = useSearch({ strict: false }) as Search;
  const { resources: pools, ready } = useResourcesAt("pool");
  const members = useServers();
  const devices = useResources("device").resources;
  const navigate = useNavigate();
  const close = useCallback(() => void navigate({ to: "/storage" }), [navigate]);
  const chosen = pools.find((pool) => pool.name === name);
  const nodes = members.map((one) => one.name);
  const systems = useResourcesAt("system").resources;
  const isSmall = isSmallSite(members.length, systems.length);
  const problems = useScore(useAt() === undefined)?.groups.filter((line) => line.kind === "pool") ?? [];
  if (!ready)
    return (
      <Page title="Storage">
        <h1 className="hidden">Storage</h1>
        <Waiting rows={8} />
      </Page>
    );
  return (
    <Page title="Storage" panel={chosen && <PoolPanel pool={chosen} node={show} close={close} key={chosen.uid} />}>
      <div className="row">
        <h1 className="say grow">{sentence(pools)}</h1>
        <NewButton kind="pool" featured={{ "/spec/source": emptyDevices(devices) }} />
      </div>
      <div className="row wrap">
        <p className="s2 small">
          {some(pools.length, "pool")} on {some(nodes.length, "node")}
        </p>
      </div>
      {problems.length > 0 && (
        <div className="unscored">
          <HealthLines lines={problems} />
        </div>
      )}
      {isSmall && (
        <ul className="lines" aria-label="Pools">
          {pools.map((pool) => (
            <PoolLine key={pool.uid} pool={pool} systems={systems} />
          ))}
        </ul>
      )}
      <ByNode isOpen={!isSmall || problems.length > 0 || !!chosen}>
        <span className="row wrap legend rooms s2 small">
          {Object.entries(PARTS).map(([part, what]) => (
            <span key={part} className="row">
              <i className={`swatch ${part}`} aria-hidden /> {what}
            </span>
          ))}
          <span className="row">
            <i className="swatch allocated" aria-hidden /> allocated
          </span>
        </span>

        <div className="scroll" tabIndex={0}>
          <table className="matrix stored">
            <Nodes members={members} />
            <tbody>
              {pools.map((pool) => (
                <PoolRow
                  key={pool.uid}
                  pool={pool}
                  members={members}
                  chosen={pool === chosen ? (show ?? "") : undefined}
                />
              ))}
            </tbody>
          </table>
        </div>
      </ByNode>
      <Images members={members} />
      <ResourceSections page="storage" except={["pool", "image"]} />
      <Devices />
    </Page>
  );
}

function PoolLine({ pool, systems }: { pool: Resource<"pool">; systems: Resource<"system">[] }) {
  const rooms = counted(pool).map(usageOf);
  const [whole, free] = (["whole", "free"] as const).map((part) =>
    rooms.reduce((sum, room) => sum + room[part], 0),
  ) as [number, number];
  const name = (
    <Link to="/storage/$name" params={{ name: pool.name }}>
      <b>{pool.name}</b>{" "}
      <span className="s3">
        {[pool.spec.driver ?? "directory", isShared(pool) && "shared"].filter(Boolean).join(", ")}
      </span>
    </Link>
  );
  return (
    <li className="plan-line">
      <Meter
        name={name}
        value={whole ? sizeOf(whole - free, whole) : pool.state}
        part={whole && 1 - free / whole}
        look={pool.places.some(isFull) ? "warn" : ""}
      />
      <SystemNames systems={systems.filter(({ spec }) => named(spec.disks).some((disk) => disk.pool === pool.name))} />
    </li>
  );
}

function Nodes({ members }: { members: Node[] }) {
  return (
    <thead>
      <tr>
        <td />
        {members.map(({ uid, name }) => (
          <th key={uid}>
            <Link to="/nodes/$name" params={{ name }}>
              <b>{name}</b>
            </Link>
          </th>
        ))}
      </tr>
    </thead>
  );
}

/** `chosen`: the node whose place is shown beside; empty: none in particular. */
function PoolRow({ pool, members, chosen }: { pool: Resource<"pool">; members: Node[]; chosen: string | undefined }) {
  const rooms = counted(pool).map(usageOf);
  const total = (pick: (room: (typeof rooms)[number]) => number) => rooms.reduce((sum, room) => sum + pick(room), 0);
  const whole = total((room) => room.whole);
  const promised = total((room) => room.promised);
  const silent = silentNodes(members);
  return (
    <tr data-shared={isShared(pool) || undefined}>
      <th scope="row">
        <Link to="/storage/$name" params={{ name: pool.name }}>
          <b>{pool.name}</b>
        </Link>
        <small>{[pool.spec.driver ?? "directory", isShared(pool) && "shared"].filter(Boolean).join(", ")}</small>
        {whole > 0 && (
          <small>
            {sizeOf(whole - total((room) => room.free), whole)}
            {promised > whole && <span className="warn">, {size(promised)} allocated</span>}
          </small>
        )}
      </th>
      {members.map(({ uid, name }) => (
        <td key={uid}>
          <Tank pool={pool} node={name} isSilent={silent.has(name)} isChosen={chosen === name} />
        </td>
      ))}
    </tr>
  );
}

/** How full a pool is on one node, and with what. Those of a shared one are one tank. */
function Tank({
  pool,
  node,
  isSilent,
  isChosen,
}: {
  pool: Resource<"pool">;
  node: string;
  isSilent: boolean;
  isChosen: boolean;
}) {
  const place = placeOn(pool, node);
  if (!place) return <span className="s3">–</span>;
  const room = usageOf(place);
  const full = isFull(place);
  const failed = place.state === "failed";
  const percent = `${Math.round(room.used * 100)}%`;
  return (
    <Link
      to="/storage/$name"
      params={{ name: pool.name }}
      search={{ show: node }}
      className="tank"
      data-silent={isSilent || failed || undefined}
      data-full={full || undefined}
      data-chosen={isChosen || undefined}
      title={place.reason || undefined}
    >
      <b className="hidden">
        {pool.name} on {node}: {failed && place.reason}
      </b>
      <span>
        {room.whole > 0 &&
          (Object.keys(PARTS) as Part[]).map((part) => (
            <i key={part} className={part} style={{ height: `${(room.bytes[part] / room.whole) * 100}%` }} />
          ))}
        {room.promised > 0 && room.promised < room.whole && (
          <u style={{ bottom: `${(room.promised / room.whole) * 100}%` }} />
        )}
      </span>
      <small className="row">
        <b className={failed ? "bad" : full ? "warn" : ""}>{failed ? "failed" : room.whole ? percent : ""}</b>
        <span className="s3 end">{size(room.whole || undefined)}</span>
      </small>
    </Link>
  );
}

function Images({ members }: { members: Node[] }) {
  const { resources: images } = useResourcesAt("image");
  const mayWrite = may(useConnection().identity?.scope, "write");
  const [isImporting, setImporting] = useState(false);
  const silent = silentNodes(members);
  const jobs = useResources("job")
    .resources.filter((job) => job.state === "running" && job.places[0]?.status.verb === "image-import")
    .map((job) => job.places[0]!.status);
  return (
    <section className="sec">
      <Head
        title="Images"
        beside={
          jobs.length > 0 && (
            <span className="busy">
              {listed(
                jobs.map((job) => `${job.object_name} is being imported${job.percent ? `, ${job.percent}%` : ""}`),
              )}
            </span>
          )
        }
        more={
          mayWrite && (
            <button type="button" className="btn s" aria-haspopup="dialog" onClick={() => setImporting(true)}>
              Import
            </button>
          )
        }
      />
      {images.length ? (
        <div className="scroll" tabIndex={0}>
          <table className="matrix images stored">
            <Nodes members={members} />
            <tbody>
              {images.map((image) => (
                <tr key={image.uid}>
                  <th scope="row">
                    <b>{image.name}</b>{" "}
                    <span className="s3">
                      {[KINDS[image.spec.format], size(image.spec.size_bytes)].filter(Boolean).join(", ")}
                    </span>
                  </th>
                  {members.map(({ uid, name }) => (
                    <td key={uid}>
                      {placeOn(image, name) ? (
                        <ImageMenu image={image} node={name} />
                      ) : silent.has(name) ? (
                        <span className="s3">–</span>
                      ) : (
                        <FormButton question={fetching(image, name)} look="quiet s">
                          {/* biome-ignore lint/a11y/useAriaPropsSupportedByRole: gives the button around it its name */}
                          <span aria-label={`Copy ${image.name} to ${name}`}>–</span>
                        </FormButton>
                      )}
                    </td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      ) : (
        <p className="nothing">No images yet. Import one to create systems from it.</p>
      )}
      {isImporting && (
        <Dialog onClose={() => setImporting(false)} title={<b>Import image</b>} size={520}>
          <ImportImage done={() => setImporting(false)} />
        </Dialog>
      )}
    </section>
  );
}

/** Copies an image to a node, from one that has it. */
const fetching = (image: Resource<"image">, node: string): Question => ({
  title: `Copy to ${node}`,
  about: `Copies ${image.name} (${size(image.spec.size_bytes)}) from another node. Nodes also do this by themselves when a new system needs the image.`,
  make: () => ({ ...change(image, { nodes: [...(image.spec.nodes ?? []), node].sort() }), label: "Copy" }),
});

/** Types of images that are not disks. */
const KINDS: Partial<Record<ImageFormat, string>> = { oci: "container", iso: "ISO" };

function ImageMenu({ image, node }: { image: Resource<"image">; node: string }) {
  const [isOpen, setOpen] = useState(false);
  const { resources: systems } = useResourcesAt("system");
  const users = systems.filter(
    (one) => nodeOf(one) === node && named(one.spec.disks).some((disk) => disk.image === image.name),
  );
  const { state } = placeOn(image, node)!;
  return (
    <>
      <button
        type="button"
        className="dot"
        aria-haspopup="dialog"
        onClick={() => setOpen(true)}
        aria-label={`${image.name} on ${node}: ${state}`}
      >
        <Glyph shape={partGlyph(state)} />
      </button>
      {isOpen && (
        <Modal
          opened
          onClose={() => setOpen(false)}
          title={
            <b>
              {image.name} on {node}
            </b>
          }
          size={460}
        >
          <div className="stack">
            <p className="s2">
              {size(image.spec.size_bytes)} in {image.spec.pool},{" "}
              {image.spec.format === "oci"
                ? "container"
                : `${image.spec.format}, disk size ${size(image.spec.virtual_size_bytes)}`}
            </p>
            <p className="s3 small wrapped">Source: {image.spec.source}</p>
            <ActionButton
              action={deleteImage(image.name, node)}
              look="danger"
              not={users.length ? `Used by ${some(users.length, "system")}.` : undefined}
              done={() => setOpen(false)}
            />
            {users.length > 0 && <p className="s2 small">Used by {some(users.length, "system")}.</p>}
          </div>
        </Modal>
      )}
    </>
  );
}
