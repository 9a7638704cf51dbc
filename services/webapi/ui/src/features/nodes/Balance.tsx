//! Rebalancing: migrations for placement rules and busy nodes, each with its reason.

import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { may } from "../../api/action";
import { rebalance } from "../../api/actions";
import { planDetails } from "../../api/client";
import { useConnection } from "../../api/live";
import { planPost } from "../../api/request";
import { useResources } from "../../api/resources";
import type { BalanceMove } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Checkbox, Failed, Head, Waiting } from "../../components/basics";
import { size, upper } from "../../lib/format";

function copies({ memory_bytes: memory, disk_bytes: disks }: BalanceMove): string {
  const parts = [memory && `${size(memory)} of memory`, disks && `${size(disks)} of disks`].filter(Boolean);
  return `copies ${parts.join(" and ") || "nothing"}`;
}

/** A plan asks the hypervisors about each migration, so it is made only on request. */
export function Balance() {
  const [disks, setDisks] = useState(false);
  const [round, setRound] = useState(0);
  const systems = useResources("system").resources;
  const { data, error, isFetching } = useQuery({
    queryKey: ["balance", disks, round],
    queryFn: () => planDetails(planPost("/v1/balance", {}, { disks })),
    enabled: round > 0,
    retry: false,
    staleTime: Infinity,
    gcTime: 0,
  });
  const hasLeft = (move: BalanceMove) => systems.find((one) => one.name === move.system)?.spec.node !== move.from;
  const moves = data?.moves.filter((move) => !hasLeft(move)) ?? [];
  const check = may(useConnection().identity?.scope, "admin") && (
    <button type="button" className="btn s" disabled={isFetching} onClick={() => setRound(round + 1)}>
      Check balance
    </button>
  );
  return (
    <section className="sec">
      <Head title="Balance" beside="placement rules and busy nodes" more={check} />
      <label className="row">
        <Checkbox checked={disks} change={() => setDisks(!disks)} /> Include pinned systems, whose disks are copied
      </label>
      {isFetching && <Waiting rows={2} />}
      {error && <Failed error={error} />}
      <ul className="lines">
        {moves.map((move, at) => (
          <li key={move.system} className="row plan-line">
            <span className="grow wrapped">
              <b>{move.system}</b> from {move.from} to {move.to}, {copies(move)}.{" "}
              <span className="s2">{move.reason.replace(/^rebalancing/, "Reason")}.</span>
            </span>
            {!at && <ActionButton action={rebalance(move.system, move.to, move.reason)} look="s" />}
          </li>
        ))}
        {data?.remaining.map((text) => (
          <li key={text} className="plan-line s2">
            {upper(`not solved: ${text}.`)}
          </li>
        ))}
      </ul>
      {data && !moves.length && !data.remaining.length && (
        <p className="s2">{data.moves.length ? "All migrations are done." : "No migration is needed."}</p>
      )}
    </section>
  );
}
