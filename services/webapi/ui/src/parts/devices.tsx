//! The disks of the nodes, with their health and the pools on them.

import { IconDatabase } from "@tabler/icons-react";
import { useOthers } from "../api/live";
import type { Thing } from "../api/shapes";
import { size } from "../words";
import { Head, NodeLink } from "./bits";

export const isDisk = (device: Thing): boolean => (device.places[0]?.status.class ?? "disk") === "disk";

export function Devices() {
  const devices = useOthers("device")?.filter(isDisk);
  if (!devices?.length) return null;
  return (
    <section className="sec">
      <Head title="Disks" />
      <ul className="lines">
        {[...devices].sort((a, b) => a.node.localeCompare(b.node, "en", { numeric: true })).map((device) => (
          <li key={device.uid} className="row" style={{ minHeight: 40 }}>
            <IconDatabase size={16} stroke={1.75} className={device.reason ? "icon warn" : "icon s3"} />
            <span>
              <NodeLink name={device.node} /> {device.name}
            </span>
            <span className={device.reason ? "warn ell grow" : "s2 ell grow"}>{device.reason || about(device)}</span>
            <span className="s3 small optional">{heat(device)}</span>
          </li>
        ))}
      </ul>
    </section>
  );
}

function about({ state, places }: Thing): string {
  const { model, size_bytes: bytes, pools } = places[0]?.status ?? {};
  return [model, size(bytes), pools?.length && `pool ${pools.join(", ")}`, state === "unknown" ? "health unknown" : state].filter(Boolean).join(", ");
}

function heat({ places }: Thing): string {
  const { celsius, wear_percent: wear } = places[0]?.status ?? {};
  return [celsius !== undefined && `${celsius} °C`, wear !== undefined && `${wear}% worn`].filter(Boolean).join(", ");
}
