//! The placement of a system, with the reason and the alternatives, and the effects of losing a node.

import { useQuery } from "@tanstack/react-query";
import { Link } from "@tanstack/react-router";
import { useState } from "react";
import { declare } from "../../api/actions";
import { send, useApi } from "../../api/client";
import { useLog } from "../../api/live";
import { inWords } from "../../api/problem";
import { post } from "../../api/request";
import type { Resource } from "../../api/resource";
import type { Outcome, PlannedMove } from "../../api/schema";
import { Failed, Head, NodeLink, Said, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { ask, FormButton, type Question, YES_NO } from "../../forms/FormDialog";
import { listed, some, span, upper } from "../../lib/format";
import { placementRows, reasonOf, verdict } from "./placement";

const WAITS = "wait for the node";
const FLOATS = "start on another node";
export const placing = (system: Resource<"system">): Question =>
  ask({
    title: "Edit placement",
    about:
      "The system stays where it is now. To start on another node, its disks have to be in a shared pool, or have a second copy.",
    fields: {
      failed: { label: "If the node fails", choices: [WAITS, FLOATS], value: system.spec.floating ? FLOATS : WAITS },
      antiAffinity: {
        label: "Anti-affinity group",
        hint: "systems with the same word run on different nodes",
        value: system.spec.placement?.anti_affinity,
      },
      affinity: {
        label: "Affinity group",
        hint: "systems with the same word run on the same node",
        value: system.spec.placement?.affinity,
      },
      selector: {
        label: "Only nodes with these tags",
        hint: "ssd zone=a,b",
        value: system.spec.placement?.node_selector,
      },
      balance: {
        label: "Rebalancing may migrate it",
        choices: YES_NO,
        value: system.spec.placement?.balance === false ? "no" : "yes",
      },
    },
    make: ({ failed, antiAffinity, affinity, selector, balance }) => {
      const placement = {
        anti_affinity: antiAffinity || undefined,
        affinity: affinity || undefined,
        node_selector: selector || undefined,
        balance: balance === "no" ? false : system.spec.placement?.balance || undefined,
      };
      return declare(
        "system",
        undefined,
        { floating: failed === FLOATS || (system.spec.floating && false), placement },
        system,
      );
    },
  });

/** How the system came to its node, the criterion that decides the rank of this node now, and the other nodes. */
export function WhyHere({ system }: { system: Resource<"system"> }) {
  const { data, error, refetch } = useApi("/v1/systems/{name}/why", { name: system.name }, { refetchInterval: 15_000 });
  const created = useLog().entries.find(
    ({ action, object }) => action?.type === "create" && object?.uid === system.uid,
  );
  if (error && !data) return <Failed error={error} retry={() => void refetch()} />;
  if (!data) return <Waiting rows={2} />;
  const { node, moves, nodes } = data;
  const last = moves.at(-1);
  const ago = (ms: number) => `${span(Date.now() - ms)} ago`;
  const arrival = last
    ? `was moved here from ${last.from} ${ago(last.time_ms)}: ${reasonOf(last.reason)}`
    : created?.time_ms
      ? `was created here ${ago(created.time_ms)}`
      : "has not been moved recently";
  return (
    <section className="card why" aria-label="Placement">
      <p className="why-reason">{verdict(node, nodes)}</p>
      <p className="s2">
        {system.name} {arrival}. This is the current ranking. ACP does not move the system because of it.
      </p>
      {data.failover_limit && (
        <p className="warn">
          <Said text={upper(data.failover_limit)} />
        </p>
      )}
      <ul className="lines">
        {placementRows(node, nodes).map(({ nodes: names, role, text }) => (
          <li key={names[0]}>
            <span>{names.length === 1 ? <NodeLink name={names[0]!} /> : <b>{listed(names, 3)}</b>}</span>
            <span className={role === "not possible" ? "s3" : ""}>{role}</span>
            <span className="s2">{text}</span>
          </li>
        ))}
      </ul>
      <div className="row wrap">
        <FormButton question={placing(system)} look="s" />
        <Link to="/" search={{ lose: node }} className="btn s">
          What if {node} fails?
        </Link>
      </div>
    </section>
  );
}

/** `n5 +61, n6 +58`. */
export function spread(migrations: PlannedMove[]): string {
  const counts = new Map<string, number>();
  for (const { to } of migrations) counts.set(to, (counts.get(to) ?? 0) + 1);
  return listed(
    [...counts].sort((a, b) => b[1] - a[1]).map(([node, count]) => `${node} +${count}`),
    6,
  );
}

/** Simulates a change, written as for `acpctl what-if`. */
export const simulate = async (change: string): Promise<Outcome[]> =>
  (await send(post("/v1/what-if", {}, { change }))).items;

/** `change`: as `acpctl what-if` takes it. */
export function WhatIf({ change, set }: { change: string; set: (change: string) => void }) {
  const [typed, setTyped] = useState(change);
  const { data, error, isLoading } = useQuery({
    queryKey: ["what-if", change],
    queryFn: () => simulate(change),
    enabled: !!change,
    retry: false,
  });
  return (
    <section className="sec">
      <Head title="What if" beside="a simulation; nothing is changed" />
      <form
        className="row"
        onSubmit={(event) => {
          event.preventDefault();
          set(typed.trim());
        }}
      >
        <div className="filter grow">
          <input
            aria-label="Event"
            placeholder="lose any"
            list="changes"
            value={typed}
            onChange={(event) => setTyped(event.target.value)}
            spellCheck={false}
            autoComplete="off"
          />
        </div>
        <datalist id="changes">
          {["lose any", "lose n1", "drain n1", "create 10 x 4GiB"].map((one) => (
            <option key={one} value={one} />
          ))}
        </datalist>
        <button type="submit" className="btn">
          Simulate
        </button>
      </form>
      {isLoading && <Waiting rows={3} />}
      {error && <p className="warn">{upper(inWords(error))}</p>}
      <ul className="lines">
        {data?.map((outcome) => (
          <Result key={outcome.change} outcome={outcome} />
        ))}
      </ul>
    </section>
  );
}

/** Reasons that are shown of each outcome, and systems that are named for each. */
const REASONS_MAX = 5;
const NAMED_MAX = 6;

function Result({ outcome: { change, migrations, unmovable } }: { outcome: Outcome }) {
  const reasons = unmovable.filter((one) => !one.may_wait).sort((a, b) => b.systems.length - a.systems.length);
  const count = (alike: Outcome["unmovable"]) => alike.reduce((sum, { systems }) => sum + systems.length, 0);
  const [homeless, waiting] = [count(reasons), count(unmovable.filter((one) => one.may_wait))];
  const words = [
    migrations.length > 0 &&
      `${change.startsWith("create") ? some(migrations.length, "system fits", "systems fit") : some(migrations.length, "system moves", "systems move")}: ${spread(migrations)}`,
    waiting > 0 && `${some(waiting, "system is", "systems are")} down until the node is back`,
    homeless > 0 && `${some(homeless, "system does", "systems do")} not fit anywhere`,
  ].filter(Boolean);
  return (
    <li className="row plan-line outcome">
      <Glyph
        shape={homeless ? "warn" : waiting ? "stopped" : "runs"}
        title={homeless ? "some systems do not fit" : waiting ? "some systems are down" : "all systems run"}
      />
      <span>
        <b>{upper(change)}:</b> <span className="s2">{words.length ? `${words.join(". ")}.` : "Nothing changes."}</span>
        {reasons.slice(0, REASONS_MAX).map(({ systems, reason }) => (
          <small key={reason} className="s2 small">
            {listed(systems, NAMED_MAX)}: {reason}
          </small>
        ))}
        {reasons.length > REASONS_MAX && (
          <small className="s2 small">{some(reasons.length - REASONS_MAX, "other reason")}</small>
        )}
      </span>
    </li>
  );
}
