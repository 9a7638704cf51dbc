//! A network: its configuration, and its guests on each node.

import { NativeSelect } from "@mantine/core";
import { useState } from "react";
import { may } from "../../api/action";
import { change } from "../../api/actions";
import { useConnection, useMembers } from "../../api/live";
import { named, nodeOf, type Resource } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import type { NetworkSpec } from "../../api/schema";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Head, Said, SystemLink } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Tags } from "../../components/Tags";
import { upper } from "../../lib/format";
import { silentNodes, systemStyle } from "../../lib/states";
import { ObjectActions } from "../objects";
import { newNic } from "../systems";

/** The systems of a node that have an interface on the network, whether they run or not. */
export const guests = (
  systems: Resource<"system">[],
  network: Resource<"network">,
  node: string,
): Resource<"system">[] =>
  systems.filter(
    (system) => nodeOf(system) === node && named(system.spec.nics).some((nic) => nic.network === network.name),
  );

/** The types of networks: separate on each node, an overlay, a bridge to a physical network, or a VLAN of one. */
export type Sort = "own" | "overlay" | "wire" | "vlan";
export const sortOf = ({ uplink, trunk, vni }: NetworkSpec): Sort =>
  uplink ? "wire" : trunk ? "vlan" : vni ? "overlay" : "own";

/** Adds an interface on the network to a system of one of its nodes. */
function Attach({ network: { name, places } }: { network: Resource<"network"> }) {
  const { resources: systems } = useResourcesAt("system");
  const [picked, setPicked] = useState("");
  const scope = useConnection().identity?.scope;
  const others = systems.filter(
    (system) =>
      places.some((place) => place.node === nodeOf(system)) &&
      !named(system.spec.nics).some((nic) => nic.network === name),
  );
  const system = others.find((one) => one.name === picked) ?? others[0];
  if (!system || !may(scope, "write")) return null;
  return (
    <div className="row">
      <NativeSelect
        aria-label="System"
        className="grow"
        value={system.name}
        onChange={(event) => setPicked(event.target.value)}
        data={others.map((one) => one.name)}
      />
      <ActionButton action={{ ...change(system, { nics: newNic(system, name) }), label: "Attach system" }} />
    </div>
  );
}

export function NetworkPanel({ network, close }: { network: Resource<"network">; close: () => void }) {
  const { resources: systems } = useResourcesAt("system");
  const silent = silentNodes(useMembers());
  const { name, spec, places } = network;
  const reasons = new Set(places.map((place) => place.reason));
  const common = places.length > 1 && reasons.size === 1 && places[0]!.reason;
  const facts = {
    Uplink: [spec.uplink ?? spec.trunk, spec.vlan && `VLAN ${spec.vlan}`].filter(Boolean).join(", "),
    Overlay: spec.vni && `${spec.vni}, ${spec.encrypt === false ? "not encrypted" : "encrypted"} between nodes`,
    Address: [spec.address, spec.address6].filter(Boolean).join(", "),
    Guests:
      spec.uplink || spec.trunk
        ? "directly connected; addresses come from the router there"
        : [spec.dhcp && "addresses by DHCP", spec.nat && "source NAT"].filter(Boolean).join(", ") || "isolated",
    Firewall: spec.firewall && `${spec.firewall}, unless an interface has its own`,
  };
  return (
    <Panel title={name} close={close}>
      <Tags resource={network} />
      <div className="facts">
        {Object.entries(facts)
          .filter(([, value]) => value)
          .flatMap(([title, value]) => [
            <span key={title}>{title}</span>,
            <span key={`${title} is`} className="num wrapped">
              {value}
            </span>,
          ])}
      </div>
      <div className="row">
        <ObjectActions resource={network} />
      </div>
      <Attach network={network} />
      {common && (
        <p className="warn small wrapped">
          <Said text={upper(common)} />
        </p>
      )}
      {places.map((place) => (
        <section key={place.node} className="sec">
          <Head title={place.node} more={<span className="mono">{place.status.link}</span>} />
          {place.reason && !common && (
            <p className="warn small wrapped">
              <Said text={upper(place.reason)} />
            </p>
          )}
          <ul className="lines">
            {guests(systems, network, place.node).map((system) => (
              <li key={system.uid} className="row" style={{ height: 32 }}>
                <Glyph shape={systemStyle(system, silent).glyph} />
                <SystemLink name={system.name} />
                <span className="s2 num end">
                  {named(system.spec.nics)
                    .filter((nic) => nic.network === name)
                    .map((nic) => nic.address ?? nic.address6 ?? system.stats.addresses?.[0])
                    .join(", ")}
                </span>
              </li>
            ))}
          </ul>
        </section>
      ))}
    </Panel>
  );
}
