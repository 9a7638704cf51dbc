//! A firewall: its rules, and the interfaces that use it.

import { NativeSelect } from "@mantine/core";
import { IconX } from "@tabler/icons-react";
import { useState } from "react";
import { change } from "../../api/actions";
import { named, type Resource } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import type { NicSpec } from "../../api/schema";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Head, SystemLink } from "../../components/basics";
import { Tags } from "../../components/Tags";
import { ask, FormButton, type Question } from "../../forms/FormDialog";
import { freeName } from "../../forms/flow";
import { some, upper } from "../../lib/format";
import { notesOf } from "../../lib/tags";
import { ObjectActions } from "../objects";
import { COMMON, fateOf, ruleWords } from "./firewall";

const adding = (firewall: Resource<"firewall">): Question =>
  ask({
    title: "Add rule",
    about: "Allows incoming connections. Edit has the other kinds of rules.",
    fields: {
      ports: { label: "Ports", hint: "like 443 or 80,8000-8100" },
      protocol: { label: "Protocol", choices: ["tcp", "udp"], value: "tcp" },
      peer: { label: "From", hint: "a subnet or a firewall; empty: everybody" },
    },
    make: ({ ports, protocol, peer }) => {
      if (!ports) return "Enter the ports.";
      const rule = {
        protocol: protocol === "udp" ? "udp" : "tcp",
        port: ports.replace(/\s*([,-])\s*/g, "$1"),
        peer: peer || undefined,
      } as const;
      const name = freeName(`${protocol}-${Number.parseInt(ports, 10) || "ports"}`, named(firewall.spec.rules));
      return { ...change(firewall, { rules: { [name]: rule } }), label: "Save" };
    },
  });

export function FirewallPanel({ firewall, close }: { firewall: Resource<"firewall">; close: () => void }) {
  const { name, spec } = firewall;
  const rules = named(spec.rules);
  const missing = Object.keys(COMMON).filter((rule) => !spec.rules?.[rule]);
  return (
    <Panel title={name} close={close}>
      <Tags resource={firewall} />
      {firewall.reason && <p className="warn">{upper(firewall.reason)}</p>}
      <ul className="lines">
        {rules.map((rule) => (
          <li key={rule.name} className="row" style={{ minHeight: 40 }}>
            <b>{rule.name}</b>
            <span className="s2 ell grow">
              {fateOf(rule)} {ruleWords(rule)}
            </span>
            <ActionButton
              action={{ ...change(firewall, { rules: { [rule.name]: null } }), label: `Remove rule ${rule.name}` }}
              label={<IconX size={14} stroke={1.75} />}
              look="quiet s"
            />
          </li>
        ))}
      </ul>
      {!rules.length && <p className="s2">No rules: all incoming connections are blocked.</p>}
      <div className="row wrap">
        <FormButton question={adding(firewall)} look="s" />
        <ObjectActions resource={firewall} />
        {missing.map((rule) => (
          <ActionButton
            key={rule}
            action={{ ...change(firewall, { rules: { [rule]: COMMON[rule] } }), label: `Allow ${rule}` }}
            look="s quiet"
          />
        ))}
      </div>
      <Behind firewall={firewall} />
    </Panel>
  );
}

interface Interface {
  system: Resource<"system">;
  nic: NicSpec & { name: string };
  key: string;
  /** Whether the firewall is that of its network, not its own. */
  isByNetwork: boolean;
  firewall: string | undefined;
}

function useInterfaces(): Interface[] {
  const { resources: systems } = useResourcesAt("system");
  const { resources: networks } = useResourcesAt("network");
  const ofNetwork = new Map(networks.map((one) => [one.name, one.spec.firewall ?? undefined]));
  return systems.flatMap((system) =>
    named(system.spec.nics).map((nic) => {
      const network = nic.network ?? nic.name;
      return {
        system,
        nic,
        key: `${system.name} on ${network}`,
        isByNetwork: !nic.firewall,
        firewall: nic.firewall ?? ofNetwork.get(network),
      };
    }),
  );
}
/** Interfaces behind a firewall that are listed. */
const LISTED = 20;

function Behind({ firewall: { name } }: { firewall: Resource<"firewall"> }) {
  const [chosen, choose] = useState("");
  const all = useInterfaces();
  const behind = all.filter((one) => one.firewall === name);
  const networks = useResourcesAt("network").resources;
  const others = [
    // The compose file decides the interfaces of an application, so its whole network gets the firewall.
    ...networks
      .filter((one) => notesOf(one).tags.stack && one.spec.firewall !== name)
      .map((one) => ({ key: `all on ${one.name}`, action: change(one, { firewall: name }) })),
    ...all
      .filter((one) => one.firewall !== name && !notesOf(one.system).tags.stack)
      .map(({ key, system, nic }) => ({ key, action: change(system, { nics: { [nic.name]: { firewall: name } } }) })),
  ];
  const next = others.find(({ key }) => key === chosen) ?? others[0];
  return (
    <section className="sec">
      <Head title={`Used by ${some(behind.length, "interface")}`} />
      <ul className="lines">
        {behind.slice(0, LISTED).map(({ system, nic, key, isByNetwork }) => (
          <li key={key} className="row" style={{ minHeight: 36 }}>
            <SystemLink name={system.name} />
            <span className="s2 ell grow">{nic.address ?? nic.network}</span>
            {isByNetwork ? (
              <span className="s3 small">from its network</span>
            ) : (
              <ActionButton
                action={change(system, { nics: { [nic.name]: { firewall: null } } })}
                label="Remove"
                look="s"
              />
            )}
          </li>
        ))}
      </ul>
      {behind.length > LISTED && <p className="s3 small">and {behind.length - LISTED} more</p>}
      {next && (
        <div className="stack" style={{ marginTop: 8 }}>
          <NativeSelect
            aria-label="Interface"
            value={next.key}
            onChange={(event) => choose(event.target.value)}
            data={others.map(({ key }) => key)}
          />
          <ActionButton action={next.action} label="Add interface" look="s" />
        </div>
      )}
    </section>
  );
}
