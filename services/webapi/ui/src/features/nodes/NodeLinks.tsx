//! The network cards, bonds and VLANs of a host.

import { type Action, act } from "../../api/action";
import { POLL_MS, useApi } from "../../api/client";
import type { NodeLink } from "../../api/schema";
import { Failed, Head } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { ask, More, type Question } from "../../forms/FormDialog";
import { word } from "../../lib/spec";

const listOf = (text: string) => text.split(/[\s,]+/).filter(Boolean);

type Settings = Record<"link" | "address" | "gateway" | "dns" | "mtu" | "bond", string>;

function setLink(node: string, { link, ...settings }: Settings): Action | string {
  const { address, gateway, dns, mtu, bond } = settings;
  if (!link) return "Enter a link.";
  if (!/^\d*$/.test(mtu)) return "The MTU is a number of bytes.";
  const fields = {
    link,
    addresses: address ? listOf(address) : undefined,
    gateway: gateway || undefined,
    dns: dns ? listOf(dns) : undefined,
    mtu: mtu ? Number(mtu) : undefined,
    bond: link.includes("+") && bond === "lacp" ? ("lacp" as const) : undefined,
  };
  const given = {
    address: fields.addresses,
    gateway: fields.gateway,
    dns: fields.dns,
    mtu: fields.mtu,
    bond: fields.bond,
  };
  const options = Object.entries(given).flatMap(([name, value]) => (value ? [`--${name} ${word(String(value))}`] : []));
  const command = ["acpctl node link set", word(node), word(link), ...options].join(" ");
  return { ...act("setLink", "Apply", fields, node), command };
}

const askForSettings = (node: string, title: string, link = ""): Question =>
  ask({
    title,
    about: "Empty fields stay as they are. The change is rolled back if the host loses its connection.",
    fields: {
      link: { label: "Link", value: link, hint: "A card like eno1, a bond like eno1+eno2, or a VLAN like eno1.40" },
      bond: {
        label: "Bond mode",
        value: "active_backup",
        choices: ["active_backup", "lacp"],
        only: (all) => !!all.link?.includes("+"),
      },
      address: { label: "Addresses", hint: "Like 10.9.0.1/24, or dhcp, or none" },
      gateway: { label: "Gateway" },
      dns: { label: "DNS servers" },
      mtu: { label: "MTU" },
    },
    make: (values) => setLink(node, values),
    isLocal: true,
  });

export default function NodeLinks({ node }: { node: string }) {
  const { data, error } = useApi("/v1/nodes/{node}/links", { node }, { refetchInterval: POLL_MS });
  const row = ({ link, carrier, addresses = [], mtu, manager, used_by: user }: NodeLink) => (
    <li key={link} className="row roomy">
      <Glyph shape={carrier ? "runs" : "stopped"} title={carrier ? "up" : "down"} />
      <div className="grow wrapped">
        <b>{link}</b> <span className="s2">{addresses.join(", ")}</span>
        <div className="s3 small">
          {[`MTU ${mtu}`, manager && `managed by ${manager}`, user].filter(Boolean).join(" · ")}
        </div>
      </div>
      <More
        questions={[
          askForSettings(node, "Configure", link),
          manager === "acp" && {
            title: "Reset",
            about: "The link returns to the program that managed it before. Its bond, VLAN or bridge is deleted.",
            make: () => ({
              ...act("resetLink", "Reset", { link }, node),
              command: `acpctl node link reset ${word(node)} ${word(link)}`,
            }),
            danger: true,
          },
        ]}
      />
    </li>
  );
  const questions: Question[] = [
    askForSettings(node, "New bond or VLAN"),
    {
      title: "Keep the new gateway",
      about: "A change of the gateway is rolled back unless you confirm that you still reach the node.",
      make: () => ({ ...act("confirmLink", "Keep", {}, node), command: `acpctl node link confirm ${word(node)}` }),
    },
    {
      title: "Open the ports of the cluster",
      about: "ufw or firewalld then accepts other nodes, overlays and the web interface on all cards.",
      make: () => ({
        ...act("openHostFirewall", "Open", {}, node),
        command: `acpctl node firewall open ${word(node)}`,
      }),
    },
  ];
  return (
    <section className="sec">
      <Head title="Network" beside="links of the host" more={<More questions={questions} />} />
      {error ? <Failed error={error} /> : <ul className="lines">{data?.items.map(row)}</ul>}
    </section>
  );
}
