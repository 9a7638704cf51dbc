//! A network: its configuration, and its guests on each node.

import { NativeSelect } from "@mantine/core";
import { useState } from "react";
import { may } from "../../api/action";
import { change, declare, remove, rename } from "../../api/actions";
import { useConnection, useMembers } from "../../api/live";
import { named, nodeOf, type Resource } from "../../api/resource";
import { useResources, useResourcesAt } from "../../api/resources";
import type { NetworkSpec } from "../../api/schema";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Head, Said, SystemLink } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Tags } from "../../components/Tags";
import { ask, type Field, FormButton, listOf, type Question, YES_NO } from "../../forms/FormDialog";
import { upper } from "../../lib/format";
import { silentNodes, systemStyle } from "../../lib/states";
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

export const renameQuestion = (kind: "network" | "firewall", name: string): Question =>
  ask({
    title: "Rename",
    fields: { to: { label: "New name", value: name } },
    make: ({ to }) => (to && to !== name ? rename(kind, name, to) : "Enter another name."),
  });

/** Unused links of the nodes, which can be an uplink. */
function useFreeLinks(): string[] {
  const links = useResources("node").resources.flatMap((node) => node.stats.links ?? []);
  return [...new Set(links.filter((one) => !one.used_by).map((one) => one.link))];
}

/** The types of networks, by the guests and hosts that are connected. */
const SORTS = {
  own: "each node separately (NAT)",
  overlay: "all nodes together (overlay)",
  wire: "a physical network (bridge)",
  vlan: "a VLAN of a physical network",
} as const;
export type Sort = keyof typeof SORTS;
export const sortOf = ({ uplink, trunk, vni }: NetworkSpec): Sort =>
  uplink ? "wire" : trunk ? "vlan" : vni ? "overlay" : "own";
const of = (...sorts: Sort[]) => ({
  only: ({ sort }: Record<string, string>) => sorts.some((one) => SORTS[one] === sort),
});

/** The gateway's address in a subnet that no network has: `10.78.0.1/24`, or the next one. */
const freeAddress = (networks: Resource<"network">[]): string | undefined =>
  Array.from({ length: 256 - FIRST_SUBNET }, (_, at) => `10.${FIRST_SUBNET + at}.0.`)
    .filter((start) => !networks.some(({ spec }) => spec.address?.startsWith(start)))
    .map((start) => `${start}1/24`)[0];
const FIRST_SUBNET = 78;

const ADDRESS = /^[\d.]+\/\d+$/;
const ADDRESS6 = /^[\da-f:]+\/\d+$/i;
const VLAN_MAX = 4094;
const [MTU_MIN, MTU_MAX] = [1280, 9216];
const isSwitch = (uplink?: string): boolean => !!uplink?.startsWith("ovs:");
const NONE = "none";

/** What of a network depends on its sort; a text: what is missing or wrong. */
function wayOf(
  sort: Sort,
  { uplink, trunk, vlan, vni, address, address6 }: Record<string, string>,
): NetworkSpec | string {
  if (sort === "wire" && vlan && isSwitch(uplink))
    return Number(vlan) >= 1 && Number(vlan) <= VLAN_MAX
      ? { uplink, vlan: Number(vlan) }
      : `Enter a VLAN ID from 1 to ${VLAN_MAX}, or none.`;
  if (sort === "wire") return uplink ? { uplink } : "Enter the network link of the nodes, like eth1.";
  if (sort === "vlan" && !trunk) return "Create a network of the type “a physical network” first.";
  if (sort === "vlan")
    return Number(vlan) >= 1 && Number(vlan) <= VLAN_MAX
      ? { trunk, vlan: Number(vlan) }
      : `Enter a VLAN ID from 1 to ${VLAN_MAX}.`;
  if (sort === "overlay" && !/^[1-9]\d*$/.test(vni ?? "")) return "Enter a number that no other network uses, like 7.";
  if (!ADDRESS.test(address ?? "")) return "Enter an address with prefix length, like 10.78.0.1/24.";
  if (address6 && !ADDRESS6.test(address6)) return "Enter an IPv6 address with prefix length, like fd00:78::1/64.";
  return { vni: sort === "overlay" ? Number(vni) : undefined, address, address6: address6 || undefined };
}

/** The form of a new or an existing network. */
export function useNetworkQuestion(network?: Resource<"network">): Question {
  const nodes = useMembers().map((one) => one.name);
  const links = useFreeLinks();
  const allFirewalls = useResources("firewall").resources;
  const networks = useResources("network").resources;
  const firewalls = allFirewalls.map((one) => one.name);
  const trunks = networks
    .filter((one) => one.spec.uplink && !/^(ovs|vpp):/.test(one.spec.uplink))
    .map((one) => one.name);
  const spec: NetworkSpec = network?.spec ?? { dhcp: true, nat: true, address: freeAddress(networks) };
  const yes = (value?: boolean) => (value ? "yes" : "no");
  return ask({
    title: network ? "Edit" : "New network",
    about: network && "Running guests keep their addresses until they renew them.",
    fields: {
      ...(network ? {} : { name: { label: "Name" } }),
      sort: { label: "Connects guests of", choices: Object.values(SORTS), value: SORTS[sortOf(spec)] },
      uplink: {
        label: "Uplink",
        hint: links.join(" or ") || "eth1, a bridge, eth1+eth2 as a bond, ovs:br0, or vpp:10 (untested)",
        value: spec.uplink,
        ...of("wire"),
      },
      trunk: { label: "Physical network", choices: trunks, value: spec.trunk ?? trunks[0], ...of("vlan") },
      vlan: {
        label: "VLAN ID",
        hint: "40",
        value: spec.vlan?.toString(),
        only: ({ sort, uplink }: Record<string, string>) =>
          sort === SORTS.vlan || (sort === SORTS.wire && isSwitch(uplink)),
      },
      vni: { label: "Overlay number (VNI)", hint: "7", value: spec.vni?.toString(), ...of("overlay") },
      address: { label: "Address of the gateway", hint: "10.78.0.1/24", value: spec.address, ...of("own", "overlay") },
      address6: {
        label: "IPv6 address of the gateway",
        hint: "fd00:78::1/64; empty: none",
        value: spec.address6,
        ...of("own", "overlay"),
      },
      dhcp: { label: "Assign addresses by DHCP", choices: YES_NO, value: yes(spec.dhcp), ...of("own", "overlay") },
      nat: {
        label: "Source NAT: guests use the address of their node outside",
        choices: YES_NO,
        value: yes(spec.nat),
        ...of("own", "overlay"),
      },
      mtu: { label: "MTU", hint: "1500", value: spec.mtu?.toString() },
      ...(firewalls.length
        ? { firewall: { label: "Default firewall", choices: [NONE, ...firewalls], value: spec.firewall ?? NONE } }
        : {}),
      ...(nodes.length > 1
        ? {
            on: {
              label: "Nodes",
              hint: "None selected: all nodes, including future ones.",
              choices: nodes,
              many: true,
              value: (spec.nodes ?? []).join(","),
            },
          }
        : {}),
    } as Record<string, Field>,
    make: (values) => {
      const { name, sort: words, dhcp, nat, firewall, on, mtu } = values;
      if (mtu && !(Number(mtu) >= MTU_MIN && Number(mtu) <= MTU_MAX))
        return `Enter an MTU from ${MTU_MIN} to ${MTU_MAX}.`;
      if (!network && !name) return "Enter a name.";
      const sort = (Object.keys(SORTS) as Sort[]).find((one) => SORTS[one] === words) ?? "own";
      const way = wayOf(sort, values);
      if (typeof way === "string") return way;
      // A new network leaves out defaults.
      const given = (text: string | undefined) => (text === "no" ? false : network ? true : undefined);
      // A physical network has a router of its own.
      const served = sort === "own" || sort === "overlay" ? { dhcp: given(dhcp), nat: given(nat) } : {};
      const none = {
        uplink: undefined,
        trunk: undefined,
        vlan: undefined,
        vni: undefined,
        address: undefined,
        address6: undefined,
      };
      return declare(
        "network",
        name,
        {
          ...none,
          ...way,
          ...served,
          mtu: mtu ? Number(mtu) : undefined,
          firewall: !firewall || firewall === NONE ? undefined : firewall,
          nodes: on ? listOf(on) : undefined,
        },
        network,
      );
    },
  });
}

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
  const isUsed = places.some((place) => guests(systems, network, place.node).length);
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
        <FormButton question={useNetworkQuestion(network)} look="s" />
        <FormButton question={renameQuestion("network", name)} look="s" />
        {!isUsed && <ActionButton action={remove("network", name)} look="danger s" done={close} />}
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
                    .map((nic) => nic.address)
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
