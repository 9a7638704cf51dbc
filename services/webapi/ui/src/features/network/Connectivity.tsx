//! Connectivity between all pairs of nodes, and the problems of each pair.

import { SegmentedControl } from "@mantine/core";
import { useQueries } from "@tanstack/react-query";
import { useNavigate, useSearch } from "@tanstack/react-router";
import { apiQuery } from "../../api/client";
import type { Node, NodeConnection } from "../../api/schema";
import type { Search } from "../../app/router";
import { Glyph } from "../../components/Glyph";
import { Some, upper } from "../../lib/format";
import { memberStyle } from "../../lib/states";

const percent = (permille: number | null | undefined): string => (permille == null ? "" : `${permille / 10}%`);
const VIEWS: Record<string, { title: string; unit: string; after?: string; value: (way: NodeConnection) => string }> = {
  trip: {
    title: "Round trip",
    unit: "milliseconds",
    after: " ms",
    value: (way) => (way.round_trip_us == null ? "" : (way.round_trip_us / 1000).toFixed(2)),
  },
  loss: { title: "Loss", unit: "of unicast probes", value: (way) => percent(way.unicast_loss_permille) },
  size: {
    title: "Packet size",
    unit: "largest packet in bytes",
    after: " bytes",
    value: (way) => (way.mtu_bytes == null ? "" : String(way.mtu_bytes)),
  },
  multicast: {
    title: "Multicast",
    unit: "loss of multicast probes",
    after: " lost",
    value: (way) => percent(way.multicast_loss_permille),
  },
  clock: {
    title: "Clocks",
    unit: "milliseconds that the node of the column is ahead",
    after: " ms",
    value: (way) => String(way.clock_offset_ms ?? ""),
  },
};
/** Nodes in the matrix: each is asked, and more cannot be read side by side. */
const NODES_MAX = 24;

export function ConnectivityMatrix({ members }: { members: Node[] }) {
  const { pair, way: view = "trip" } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const set = (change: Partial<Search>) =>
    void navigate({ to: ".", search: (now: Search) => ({ ...now, ...change }), replace: true });
  const nodes = members.filter((one) => !one.parked).slice(0, NODES_MAX);
  const answers = useQueries({
    queries: nodes.map(({ name }) => ({
      ...apiQuery("/v1/nodes/{node}/domain", { node: name }),
      retry: false,
    })),
  });
  const wayOf = (from: number, to: string): NodeConnection | undefined => {
    const node = nodes[from];
    return node && memberStyle(node).glyph === "runs"
      ? answers[from]?.data?.to.find((one) => one.node === to)
      : undefined;
  };
  const wrong = nodes.flatMap((_, from) => nodes.filter((to) => wayOf(from, to.name)?.problem)).length;
  const problem = answers.find((one) => one.data?.problem)?.data?.problem;
  const isKnown = answers.some((one) => one.data);
  const [from = "", to = ""] = pair?.split(",") ?? [];
  const chosen = wayOf(
    nodes.findIndex((one) => one.name === from),
    to,
  );
  const { unit, value } = VIEWS[view] ?? VIEWS.trip!;
  return (
    <section>
      <h2 className="say">
        {!isKnown
          ? "Connectivity"
          : wrong
            ? `${Some(wrong, "connection has", "connections have")} a problem.`
            : "All nodes reach each other."}
      </h2>
      <p className="s2 small">
        {problem || "From the node of the row to the node of the column. Select a pair for details."}
      </p>
      <SegmentedControl
        aria-label="Measurement"
        className="views"
        value={view}
        onChange={(way) => set({ way: way === "trip" ? undefined : way })}
        data={Object.entries(VIEWS).map(([value, { title }]) => ({ value, label: title }))}
      />
      <div className="scroll" tabIndex={0}>
        <table className="matrix ways">
          <thead>
            <tr>
              <td />
              {nodes.map((one) => (
                <th key={one.uid} scope="col">
                  {one.name}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {nodes.map((one, at) => (
              <tr key={one.uid}>
                <th scope="row">{one.name}</th>
                {nodes.map((other) => {
                  const way = wayOf(at, other.name);
                  const key = `${one.name},${other.name}`;
                  if (one === other)
                    return (
                      <td key={other.uid} className="s3">
                        –
                      </td>
                    );
                  return (
                    <td key={other.uid}>
                      <button
                        type="button"
                        data-wrong={!!way?.problem || undefined}
                        data-unknown={!way || undefined}
                        aria-pressed={pair === key}
                        onClick={() => set({ pair: pair === key ? undefined : key })}
                      >
                        <b className="hidden">
                          {one.name} to {other.name}: {way ? way.problem : "unknown"}
                        </b>
                        {way?.problem && <Glyph shape="warn" size={9} />}{" "}
                        {way && (way.route === "relay" ? "relay" : value(way))}
                      </button>
                    </td>
                  );
                })}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <p className="s3 small">{unit}</p>
      {chosen && <Pair from={from} way={chosen} />}
    </section>
  );
}

function Pair({ from, way }: { from: string; way: NodeConnection }) {
  return (
    <div className="card stack" style={{ marginTop: 12 }} role="status">
      <h3 className="box-title">
        <Glyph shape={way.problem ? "warn" : "runs"} /> {from} to {way.node}
      </h3>
      <p className="s2">
        {(way.problem && upper(way.problem)) ??
          (way.route === "relay"
            ? `The nodes are in different domains: ${way.via ?? "a relay"} connects them.`
            : "No problems.")}
      </p>
      <div className="row wrap" style={{ gap: 24 }}>
        {Object.values(VIEWS).map(({ title, after, value }) => (
          <span key={title}>
            <small className="s3 small">{title}</small>
            <b className="num">{value(way) ? value(way) + (after ?? "") : "–"}</b>
          </span>
        ))}
      </div>
    </div>
  );
}
