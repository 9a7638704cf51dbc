//! The dialog “New network”. Its tab LAN creates a bridge, a VLAN, or both.

import { useNavigate } from "@tanstack/react-router";
import { useState } from "react";
import { type Action, act } from "../../api/action";
import { declare } from "../../api/actions";
import { useResources } from "../../api/resources";
import type { NodeLink } from "../../api/schema";
import { Effect } from "../../components/Effect";
import { FlowButton } from "../../components/FlowButton";
import { Glyph } from "../../components/Glyph";
import { toField } from "../../forms/fields";
import { freeName, groupOf, PlanEffects, Tabs, textField } from "../../forms/flow";
import { ObjectForm } from "../../forms/ObjectForm";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";

const TABS = ["Private", "LAN", "Overlay"] as const;

export const NewNetworkButton = () => (
  <FlowButton label="New network" scope="write" path="/v1/networks" dialog={NewNetwork} />
);

/** The tab stays while the dialog is closed, like the input. */
let lastTab: (typeof TABS)[number] = "Private";

export function NewNetwork({ close }: { close: () => void }) {
  const [tab, setTab] = useState(lastTab);
  const navigate = useNavigate();
  const networks = useResources("network").resources;
  const [vni] = useState(Math.max(0, ...networks.map(({ spec }) => spec.vni ?? 0)) + 1);
  const choose = (next: typeof tab) => {
    lastTab = next;
    setTab(next);
  };
  const done = (name: string) => {
    lastTab = "Private";
    void navigate({ to: "/network/$name", params: { name } });
  };
  const tabs = <Tabs all={TABS} tab={tab} set={choose} />;
  return (
    <SchemaDialog title="New network" close={close} isFlow={tab === "LAN"}>
      {tab === "LAN" ? (
        <Lan tabs={tabs} done={done} close={close} />
      ) : (
        <div className="stack">
          {tabs}
          <ObjectForm
            key={tab}
            kind="network"
            variant={tab}
            {...(tab === "Overlay" && { initial: { spec: { vni } }, featured: { "/spec/vni": [] } })}
            done={done}
            close={close}
          />
        </div>
      )}
    </SchemaDialog>
  );
}

type Value = Partial<{ name: string; port: string; vlan: number; at: Record<string, string> }>;

function Lan({ tabs, done, close }: { tabs: React.ReactNode; done: (name: string) => void; close: () => void }) {
  const nodes = useResources("node").resources.filter(({ runtime }) => !runtime.is_witness);
  // The new network must not change the suggested name while it is created.
  const [taken] = useState(useResources("network").resources);
  const ports = [...new Set(nodes.flatMap(({ stats }) => stats.links ?? []).map(({ link }) => link))];
  const nameOf = ({ name, vlan }: Value) => name ?? freeName(vlan ? `vlan${vlan}` : "lan", taken);
  const rootOf = (value: Value) =>
    groupOf("", "", [
      textField("port", "Port", {
        isRequired: true,
        description: "A network card of the nodes, or a bond like `eth1+eth2`.",
      }),
      toField("vlan", {
        title: "VLAN",
        type: "integer",
        description: "The tag. Without one, guests are in the LAN itself.",
      }),
      textField("name", "Name", { default: nameOf({ vlan: value.vlan }) }),
      toField("at", { title: "Other port on a node", "x-key-ref": "node", additionalProperties: { type: "string" } }),
    ]);
  const action = (value: Value): Action | undefined => {
    const { port = "", vlan } = value;
    const others = Object.entries(value.at ?? {});
    const at = others.length ? others.map((pair) => pair.join("=")) : undefined;
    if (vlan !== undefined) return act("addVlan", "Create", { name: nameOf(value), port, vlan, at });
    const uplinks = at && Object.fromEntries(others.map(([node, uplink]) => [node, { uplink }]));
    return { ...(declare("network", nameOf(value), { uplink: port, at: uplinks }) as Action), scope: "admin" };
  };
  return (
    <SchemaForm
      id="LAN"
      root={rootOf({})}
      initial={{}}
      action={action}
      label="Create"
      hasPlan
      featured={{ "/port": ports }}
      about={tabs}
      flow={{
        rootOf,
        fieldOf: ({ message }) =>
          /already a network|\bname:/i.test(message) ? "/name" : /\bvlan\b/i.test(message) ? "/vlan" : "/port",
        below: () => nodes.map(({ uid, name, stats }) => <Ports key={uid} node={name} links={stats.links ?? []} />),
        effects: ({ port, at }: Value, plan) => (
          <>
            <PlanEffects plan={plan} />
            {nodes
              .filter(
                ({ name, stats }) =>
                  port &&
                  !(at?.[name] ?? port).split("+").every((one) => stats.links?.some(({ link }) => link === one)),
              )
              .map(({ uid, name }) => (
                <Effect key={uid} title={`${name} has no port ${at?.[name] ?? port}`} />
              ))}
            <Effect title="An address on the port moves to the bridge">
              a node that loses its connection rolls the change back
            </Effect>
          </>
        ),
      }}
      done={(_answer, value) => {
        done(nameOf(value));
        close();
      }}
      cancel={close}
    />
  );
}

const Ports = ({ node, links }: { node: string; links: NodeLink[] }) => (
  <ul className="lines" aria-label={`Ports of ${node}`}>
    {links.map(({ link, carrier, addresses = [], used_by: user }) => (
      <li key={link} className="row small">
        <span className="s2">{node}</span>
        <Glyph shape={carrier ? "runs" : "stopped"} title={carrier ? "link up" : "no link"} />
        <b>{link}</b>
        <span className="s2 ell">{[...addresses, user].filter(Boolean).join(", ")}</span>
      </li>
    ))}
  </ul>
);
