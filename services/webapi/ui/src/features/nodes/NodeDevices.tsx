//! The disks of a node, its updates, its PCI and USB devices, and the mappings through which systems use them.

import { IconCpu2, IconUsb } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Head } from "../../components/basics";
import { FormMenu } from "../objects";
import { Devices, isDisk } from "../storage";
import { Upgrades } from "./Upgrades";

export default function NodeDevices({ node }: { node: string }) {
  return (
    <>
      <Devices node={node} />
      <Upgrades />
      <Passthrough node={node} />
    </>
  );
}

function Passthrough({ node }: { node: string }) {
  const devices = useResources("device").resources.filter((device) => device.node === node && !isDisk(device));
  const mappings = useResources("mapping").resources;
  const formsFor = (device: string) => {
    const form = (mapping?: Resource<"mapping">) => ({
      kind: "mapping" as const,
      uid: mapping?.uid,
      variant: `${node} ${device}`,
      initial: { spec: { devices: { [node]: [...(mapping?.spec.devices?.[node] ?? []), device] } } },
    });
    return { ...Object.fromEntries(mappings.map((one) => [`Add to ${one.name}`, form(one)])), "New mapping": form() };
  };
  const row = (device: Resource<"device">) => {
    const { name } = device;
    const { model, path, note, state } = statusOf(device);
    const mapping = mappings.find(({ spec }) => spec.devices?.[node]?.includes(name));
    const Icon = name.startsWith("usb-") ? IconUsb : IconCpu2;
    return (
      <li key={name} className="row roomy">
        <Icon size={16} stroke={1.75} className="icon s3" />
        <div className="grow wrapped">
          <b>{model || name}</b>
          <div className="s3 small">{[model && name, path, note].filter(Boolean).join(" · ")}</div>
        </div>
        {mapping ? (
          <Link to="/objects/$kind" params={{ kind: "mapping" }} search={{ show: mapping.name }}>
            in mapping <b>{mapping.name}</b>
          </Link>
        ) : (
          state === "available" && <FormMenu label="Add to mapping" forms={formsFor(name)} />
        )}
      </li>
    );
  };
  const { usable = [], others = [] } = Object.groupBy(devices, (one) =>
    one.state === "unavailable" ? "others" : "usable",
  );
  if (!devices.length) return null;
  return (
    <section className="sec">
      <Head title="PCI and USB devices" beside="passthrough" />
      <ul className="lines">{usable.map(row)}</ul>
      {others.length > 0 && (
        <details>
          <summary className="s2">{others.length} unavailable</summary>
          <ul className="lines">{others.map(row)}</ul>
        </details>
      )}
    </section>
  );
}
