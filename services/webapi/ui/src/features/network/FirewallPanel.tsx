//! A firewall: its rules, and the interfaces that use it.

import { NativeSelect } from "@mantine/core";
import { useState } from "react";
import { change, create, declare, remove } from "../../api/actions";
import { named, type Resource } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import type { FirewallRule, NicSpec, Protocol } from "../../api/schema";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Head, SystemLink } from "../../components/basics";
import { Tags } from "../../components/Tags";
import { oneOf } from "../../forms/choices";
import { ask, type Field, FormButton, More, type Question } from "../../forms/FormDialog";
import { some, upper } from "../../lib/format";
import { COMMON, fateOf, ruleWords } from "./firewall";
import { renameQuestion } from "./NetworkPanel";

export const newFirewall = ask({
  title: "New firewall",
  about: "Blocks all incoming connections until it has rules. It applies to the interfaces and networks that use it.",
  fields: { name: { label: "Name", hint: "web" } },
  make: ({ name }) => (name ? create("firewall", name, {}) : "Enter a name."),
});

const WAYS = { in: "incoming", out: "outgoing" } as const;
const FATES = { accept: "allow", drop: "block" } as const;
const ANY = "any";
const PROTOCOLS: Protocol[] = ["tcp", "udp", "icmp"];
const keyOf = <Key extends string>(words: Record<Key, string>, word: string): Key | undefined =>
  (Object.keys(words) as Key[]).find((key) => words[key] === word);
const PORT_MAX = 65_535;

/** Of a new rule, or of the one of this name. */
function ruleQuestion(firewall: Resource<"firewall">, known?: string): Question {
  const rules = firewall.spec.rules ?? {};
  const rule: FirewallRule = (known && rules[known]) || {};
  return ask({
    title: known ? "Edit" : "Add rule",
    about: "If several rules match, the most specific one applies. Replies are always allowed.",
    fields: {
      ...(known ? {} : { name: { label: "Name", hint: "https" } }),
      way: {
        label: "Direction",
        choices: Object.values(WAYS),
        value: WAYS[rule.direction ?? "in"],
      },
      fate: {
        label: "Action",
        choices: Object.values(FATES),
        value: FATES[rule.action ?? "accept"],
      },
      protocol: {
        label: "Protocol",
        choices: [ANY, ...PROTOCOLS],
        value: rule.protocol ?? (known ? ANY : "tcp"),
      },
      port: { label: "Port", hint: "empty: all", value: rule.port?.toString() },
      peer: { label: "Remote address", hint: "10.0.0.0/8, or a firewall: all guests that use it", value: rule.peer },
    } as Record<"name" | "way" | "fate" | "protocol" | "port" | "peer", Field>,
    make: ({ name = known, way, fate, protocol, port, peer }) => {
      if (!name) return "Enter a name.";
      if (!known && rules[name]) return `Rule ${name} exists already.`;
      if (port && !(Number(port) >= 1 && Number(port) <= PORT_MAX)) return `Enter a port from 1 to ${PORT_MAX}.`;
      if (port && !["tcp", "udp"].includes(protocol)) return "Only tcp and udp have ports.";
      const [direction, action] = [keyOf(WAYS, way), keyOf(FATES, fate)];
      const wanted: FirewallRule = {
        direction: direction === "in" ? undefined : direction,
        action: action === "accept" ? undefined : action,
        protocol: oneOf(PROTOCOLS, protocol),
        port: port ? Number(port) : undefined,
        peer: peer || undefined,
      };
      return declare("firewall", undefined, { rules: { ...rules, [name]: wanted } }, firewall);
    },
  });
}

export function FirewallPanel({ firewall, close }: { firewall: Resource<"firewall">; close: () => void }) {
  const { name, spec } = firewall;
  const rules = named(spec.rules);
  const missing = Object.keys(COMMON).filter((rule) => !spec.rules?.[rule]);
  const isUsed = useBehind(name).length > 0;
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
            <More
              look="quiet s"
              questions={[
                ruleQuestion(firewall, rule.name),
                { title: "Delete", make: () => change(firewall, { rules: { [rule.name]: null } }), danger: true },
              ]}
            />
          </li>
        ))}
      </ul>
      {!rules.length && <p className="s2">No rules: all incoming connections are blocked.</p>}
      <div className="row wrap">
        <FormButton question={ruleQuestion(firewall)} look="s" />
        {missing.map((rule) => (
          <ActionButton
            key={rule}
            action={{ ...change(firewall, { rules: { [rule]: COMMON[rule] } }), label: `Allow ${rule}` }}
            look="s quiet"
          />
        ))}
      </div>
      <Behind firewall={firewall} />
      <div className="row">
        <FormButton question={renameQuestion("firewall", name)} look="s" />
        {!isUsed && <ActionButton action={remove("firewall", name)} look="danger s" done={close} />}
      </div>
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
const useBehind = (name: string): Interface[] => useInterfaces().filter((one) => one.firewall === name);

function Behind({ firewall: { name } }: { firewall: Resource<"firewall"> }) {
  const [chosen, choose] = useState("");
  const all = useInterfaces();
  const behind = all.filter((one) => one.firewall === name);
  const others = all.filter((one) => one.firewall !== name);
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
          <ActionButton
            action={change(next.system, { nics: { [next.nic.name]: { firewall: name } } })}
            label="Add interface"
            look="s"
          />
        </div>
      )}
    </section>
  );
}
