//! The disks of the nodes, with their health and the pools on them.

import { IconDatabase } from "@tabler/icons-react";
import { type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { PoolSpec } from "../../api/schema";
import { Head, NodeLink } from "../../components/basics";
import { size, some } from "../../lib/format";
import { NewButton } from "../objects";

export const isDisk = (device: Resource<"device">): boolean =>
  ["disk", "lun"].includes(device.places[0]?.status.class ?? "disk");

/** The location and the nodes of a pool on a device, if it is an empty disk, or a LUN that all its nodes have found empty. */
function poolOn(
  device: Resource<"device">,
  devices: Resource<"device">[],
): Pick<PoolSpec, "source" | "nodes"> | undefined {
  const { class: kind, path = "" } = statusOf(device);
  const views = kind === "lun" ? devices.filter((other) => other.name === device.name) : [device];
  if (!views.every((view) => statusOf(view).is_empty)) return undefined;
  return { source: kind === "lun" ? device.name : path, nodes: views.map((view) => view.node) };
}

/** The locations for a new pool. */
export const emptyDevices = (devices: Resource<"device">[]): string[] => [
  ...new Set(devices.flatMap((device) => poolOn(device, devices)?.source ?? [])),
];

export function Devices({ node }: { node?: string }) {
  const devices = useResources("device").resources.filter(isDisk);
  const shown = devices.filter((one) => !node || one.node === node);
  if (!shown.length) return null;
  return (
    <section className="sec">
      <Head title="Disks" />
      <ul className="lines">
        {shown
          .sort((a, b) => a.node.localeCompare(b.node, "en", { numeric: true }))
          .map((device) => (
            <li key={device.uid} className="row" style={{ minHeight: 40 }}>
              <IconDatabase size={16} stroke={1.75} className={device.reason ? "icon warn" : "icon s3"} />
              <span>
                {!node && <NodeLink name={device.node} />} {device.name}
              </span>
              <span className={device.reason ? "warn ell grow" : "s2 ell grow"}>{device.reason || about(device)}</span>
              <span className="s3 small optional">{heat(device)}</span>
              {poolOn(device, devices) && (
                <NewButton
                  kind="pool"
                  variant={device.uid}
                  initial={{ spec: poolOn(device, devices) }}
                  featured={{ "/spec/nodes": [] }}
                />
              )}
            </li>
          ))}
      </ul>
    </section>
  );
}

function about({ state, places }: Resource<"device">): string {
  const { model, size_bytes: bytes, pools, paths, is_empty: isEmpty } = places[0]?.status ?? {};
  return [
    model,
    size(bytes),
    paths && some(paths, "path", "paths"),
    isEmpty && "empty",
    pools?.length && `pool ${pools.join(", ")}`,
    state === "unknown" ? "health unknown" : state,
  ]
    .filter(Boolean)
    .join(", ");
}

function heat({ places }: Resource<"device">): string {
  const { celsius, wear_percent: wear } = places[0]?.status ?? {};
  return [celsius != null && `${celsius} °C`, wear != null && `${wear}% worn`].filter(Boolean).join(", ");
}
