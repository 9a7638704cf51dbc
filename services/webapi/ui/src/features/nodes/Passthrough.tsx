//! The PCI and USB devices of a node, and the mappings through which systems use them.

import { IconCpu2, IconUsb } from "@tabler/icons-react";
import { change, create, remove } from "../../api/actions";
import { named, placeOn, type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Head, SystemLink } from "../../components/basics";
import { ask, More, type Question, YES_NO } from "../../forms/FormDialog";
import { isDisk } from "../storage";

const isUsb = (device: string): boolean => device.startsWith("usb-");
const devicesOn = (mapping: Resource<"mapping">, node: string): string[] => mapping.spec.devices[node] ?? [];
const allDevices = (mapping: Resource<"mapping">): string[] => Object.values(mapping.spec.devices).flat();

function additions(node: string, device: string, mappings: Resource<"mapping">[]): Question[] {
  const about = `Anyone who can change systems can then use the device.${isUsb(device) ? "" : " The host loses it until you remove it from the mapping."}`;
  const alike = mappings.filter((mapping) => allDevices(mapping).some(isUsb) === isUsb(device));
  const first = ask({
    title: "Create mapping",
    about,
    fields: {
      name: { label: "Name", hint: isUsb(device) ? "dongle" : "gpu" },
      remote: {
        label: "Allow on all nodes, over the network. Not for disks.",
        choices: YES_NO,
        only: () => isUsb(device),
      },
    },
    make: ({ name, remote }) =>
      name
        ? create("mapping", name, { devices: { [node]: [device] }, ...(remote === "yes" && { remote: true }) })
        : "Enter a name.",
  });
  const further = ask({
    title: "Add to mapping",
    about: `A system gets any free device of its mapping. ${about}`,
    fields: { name: { label: "Mapping", choices: alike.map((one) => one.name), value: alike[0]?.name } },
    make: ({ name }) => {
      const mapping = alike.find((one) => one.name === name);
      return mapping
        ? change(mapping, { devices: { [node]: [...devicesOn(mapping, node), device] } })
        : "Select a mapping.";
    },
  });
  return alike.length ? [first, further] : [first];
}

function reach(mapping: Resource<"mapping">): Question {
  if (mapping.spec.remote)
    return {
      title: "Allow on its own nodes only",
      about: "Systems that use it can then no longer migrate while they run.",
      make: () => change(mapping, { remote: false }),
    };
  return {
    title: "Allow on all nodes",
    about:
      "Systems use the device over the network. A migration or an upgrade unplugs it briefly, so do not do this with a disk.",
    make: () => change(mapping, { remote: true }),
  };
}

function removal(node: string, device: string, mapping: Resource<"mapping">): Question {
  const rest = devicesOn(mapping, node).filter((one) => one !== device);
  if (allDevices(mapping).length === 1)
    return {
      title: "Delete mapping",
      about: "The device returns to the host.",
      make: () => remove("mapping", mapping.name),
      danger: true,
    };
  const about = isUsb(device)
    ? "A guest that uses the device loses it at once."
    : "The device returns to the host when no guest uses it.";
  return {
    title: "Remove from mapping",
    about,
    make: () => change(mapping, { devices: { [node]: rest.length ? rest : null } }),
    danger: true,
  };
}

/** `systems`: those of the node. */
export function Passthrough({ node, systems }: { node: string; systems: Resource<"system">[] }) {
  const { resources: mappings, ready } = useResources("mapping");
  const devices = useResources("device");
  const present = devices.resources.filter((device) => device.node === node && !isDisk(device));
  if (!ready || !devices.ready) return null;
  const row = (name: string) => {
    const device = present.find((one) => one.name === name);
    const { model, path, note, state } = device ? statusOf(device) : { model: "", path: "", note: "", state: "" };
    const mapping = mappings.find((one) => devicesOn(one, node).includes(name));
    const reason = mapping && placeOn(mapping, node)?.reason;
    const problem = reason?.includes(name) && reason.replace(`${name}: `, "");
    const users = systems.filter(
      (system) => mapping && named(system.spec.devices).some((one) => one.mapping === mapping.name),
    );
    const Icon = isUsb(name) ? IconUsb : IconCpu2;
    return (
      <li key={name} className="row" style={{ minHeight: 52, paddingBlock: 6 }}>
        <Icon size={16} stroke={1.75} className={problem ? "icon warn" : "icon s3"} />
        <div className="grow wrapped">
          <b>{model || name}</b>{" "}
          {mapping && (
            <span className="s2">
              in {mapping.spec.remote && "remote "}mapping {mapping.name}
              {users.map((one, at) => (
                <span key={one.uid}>
                  {at ? ", " : " for "}
                  <SystemLink name={one.name} />
                </span>
              ))}
            </span>
          )}
          <div className="s3 small">{[model && name, path].filter(Boolean).join(" · ")}</div>
          {(problem || note) && <div className={problem ? "warn small" : "s2 small"}>{problem || note}</div>}
        </div>
        {(mapping || state === "available") && (
          <More
            look="quiet s"
            questions={
              mapping
                ? [...(isUsb(name) ? [reach(mapping)] : []), removal(node, name, mapping)]
                : additions(node, name, mappings)
            }
          />
        )}
      </li>
    );
  };
  // Mapped devices come first, also those that are missing.
  const usable = new Set([
    ...mappings.flatMap((mapping) => devicesOn(mapping, node)),
    ...present.filter((one) => one.state !== "unavailable").map((one) => one.name),
  ]);
  const others = present.map((one) => one.name).filter((name) => !usable.has(name));
  if (!usable.size && !others.length) return null;
  return (
    <section className="sec">
      <Head title="PCI and USB devices" beside="passthrough" />
      <ul className="lines">{[...usable].map(row)}</ul>
      {!!others.length && (
        <details>
          <summary className="s2">{others.length} unavailable</summary>
          <ul className="lines">{others.map(row)}</ul>
        </details>
      )}
    </section>
  );
}
