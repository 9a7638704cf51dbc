//! Networks and their nodes, connectivity between the nodes, firewalls, DNS zones and ingresses.

import { IconShield } from "@tabler/icons-react";
import { Link, useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { useCallback } from "react";
import { isServer, useMembers } from "../../api/live";
import { placeOn, type Resource } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import { isTenant } from "../../api/rights";
import type { Node } from "../../api/schema";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { Head, Waiting } from "../../components/basics";
import { ByNode, SystemNames } from "../../components/SystemNames";
import { Some, some } from "../../lib/format";
import { useNamed } from "../../lib/hooks";
import { memberStyle, silentNodes } from "../../lib/states";
import { useScore } from "../alarms";
import { NewButton, ResourceSections } from "../objects";
import { isSmallSite } from "../overview";
import { ConnectivityMatrix } from "./Connectivity";
import { FirewallPanel } from "./FirewallPanel";
import { summary } from "./firewall";
import { guests, NetworkPanel, type Sort, sortOf } from "./NetworkPanel";
import { NewNetworkButton } from "./NewNetwork";

const isOn = ({ spec }: Resource<"network">, node: string): boolean => spec.nodes?.includes(node) ?? true;

export function NetworkPage() {
  const { name } = useParams({ strict: false });
  const { show, pair } = useSearch({ strict: false }) as Search;
  const { resources: networks, ready } = useResourcesAt("network");
  const { resources: firewalls } = useResourcesAt("firewall");
  const members = useMembers();
  const navigate = useNavigate();
  const close = useCallback(() => void navigate({ to: "/network" }), [navigate]);
  const systems = useResourcesAt("system").resources;
  const isSmall = isSmallSite(members.length, systems.length);
  const hasNodeProblem =
    !!useScore()?.groups.some(({ problems }) =>
      problems.some(({ remedies = [] }) => remedies.some(({ view }) => view === "connectivity")),
    ) || silentNodes(members).size > 0;
  const troubled = networks.filter((one) => one.reason).length;
  const chosen = useNamed(
    networks,
    name,
    (name) => void navigate({ to: "/network/$name", params: { name }, replace: true }),
  );
  const firewall = useNamed(
    firewalls,
    show,
    (show) => void navigate({ to: "/network", search: { show }, replace: true }),
  );
  if (!ready)
    return (
      <Page title="Network">
        <h1 className="hidden">Network</h1>
        <Waiting rows={8} />
      </Page>
    );
  return (
    <Page
      title="Network"
      panel={
        chosen ? (
          <NetworkPanel network={chosen} close={close} key={chosen.uid} />
        ) : (
          firewall && <FirewallPanel firewall={firewall} close={close} key={firewall.uid} />
        )
      }
    >
      <div className="row">
        <h1 className="say grow">
          {troubled
            ? `${Some(troubled, "network has", "networks have")} a problem.`
            : `${some(networks.length, "network")} on ${some(members.filter(isServer).length, "node")}`}
        </h1>
        <NewNetworkButton />
      </div>
      {isSmall && (
        <ul className="lines" aria-label="Networks">
          {networks.map((network) => (
            <li key={network.uid} className="plan-line">
              <Link to="/network/$name" params={{ name: network.name }}>
                <b>{network.name}</b>
              </Link>{" "}
              <span className="s2">
                {[about(network, members.length > 1), network.spec.address].filter(Boolean).join(", ")}
              </span>{" "}
              <span className="warn small">{network.reason}</span>
              <SystemNames systems={members.flatMap(({ name }) => guests(systems, network, name))} />
            </li>
          ))}
        </ul>
      )}
      <ByNode isOpen={!isSmall || troubled > 0 || !!pair || hasNodeProblem}>
        <div className={members.length > 1 ? "columns network" : ""}>
          <div>
            <p className="s2 small">
              {members.length > 1 && "Lines connect nodes whose guests reach each other directly. "}Circles show the
              number of systems.
            </p>
            <Topology networks={networks} members={members.filter(isServer)} />
          </div>
          {members.length > 1 && !isTenant() && <ConnectivityMatrix members={members} />}
        </div>
      </ByNode>
      <section className="sec">
        <Head
          title="Firewalls"
          beside="allowed connections of guests"
          more={<NewButton kind="firewall" done={(show) => void navigate({ to: "/network", search: { show } })} />}
        />
        <ul className="lines">
          {firewalls.map((one) => (
            <li key={one.uid} className="row" style={{ minHeight: 40 }}>
              <IconShield size={16} stroke={1.75} className="icon s3" />
              <Link to="/network" search={{ show: one.name }}>
                <b>{one.name}</b>
              </Link>
              <span className="s2 ell grow">{summary(one.spec.rules)}</span>
              {one.reason && <span className="warn small ell">{one.reason}</span>}
            </li>
          ))}
        </ul>
      </section>
      <ResourceSections page="network" except={["network", "firewall"]} />
    </Page>
  );
}

/** Where it leads to, in a few words. */
function about({ spec }: Resource<"network">, areMany: boolean): string {
  const words = {
    own: areMany && "separate on each node",
    overlay: spec.encrypt === false ? "overlay" : "overlay, encrypted",
    wire: `${spec.vlan ? `VLAN ${spec.vlan}` : "bridge"} on ${spec.uplink}`,
    vlan: `VLAN ${spec.vlan} of ${spec.trunk}`,
  };
  return [words[sortOf(spec)], spec.nat && "NAT"].filter(Boolean).join(", ");
}
/** How it joins its nodes: not at all, by a line, or by one that is dotted because it has no wire of its own. */
const JOINTS: Record<Sort, string> = { own: "", overlay: "joint dashed", wire: "joint", vlan: "joint" };

/** Nodes as columns, networks as rows, and how many systems are on each crossing. */
function Topology({ networks, members }: { networks: Resource<"network">[]; members: Node[] }) {
  return (
    <div className="scroll" tabIndex={0}>
      <table className="matrix topology">
        <thead>
          <tr>
            <td />
            {members.map((member) => (
              <th key={member.uid}>
                <Link to="/nodes/$name" params={{ name: member.name }}>
                  <b>{member.name}</b>
                </Link>
                <small>{memberStyle(member).glyph === "runs" ? "" : memberStyle(member).word.toLowerCase()}</small>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {networks.map((network) => (
            <Row key={network.uid} network={network} members={members} />
          ))}
        </tbody>
      </table>
    </div>
  );
}

function Row({ network, members }: { network: Resource<"network">; members: Node[] }) {
  const { resources: systems } = useResourcesAt("system");
  const { name, spec } = network;
  const on = members.map((member) => isOn(network, member.name));
  const [first, last] = [on.indexOf(true), on.lastIndexOf(true)];
  return (
    <tr>
      <th scope="row">
        <Link to="/network/$name" params={{ name }}>
          <b>{name}</b>
        </Link>
        <small>{about(network, members.length > 1)}</small>
        <small>{spec.address ?? spec.address6}</small>
      </th>
      {members.map((member, at) => {
        const number = guests(systems, network, member.name).length;
        return (
          <td key={member.uid} className={at > first && at <= last ? JOINTS[sortOf(spec)] : ""}>
            {on[at] && (
              <Link
                to="/network/$name"
                params={{ name }}
                className="circle"
                data-none={!number || undefined}
                data-wrong={!!placeOn(network, member.name)?.reason || undefined}
                aria-label={`${name} on ${member.name}: ${some(number, "system")}`}
              >
                {number || ""}
              </Link>
            )}
          </td>
        );
      })}
    </tr>
  );
}
