//! The panel of a pipeline: its queue, its latest runs, its log, and its actions.

import { replay, turnPipeline } from "../../api/actions";
import { useApi } from "../../api/client";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Age, Head, Said } from "../../components/basics";
import { Chart } from "../../components/Chart";
import { Cmd } from "../../components/Cmd";
import { Glyph } from "../../components/Glyph";
import { LogLines } from "../../components/LogLines";
import { Tags } from "../../components/Tags";
import { ask, FormButton } from "../../forms/FormDialog";
import { count, some, span, upper, when } from "../../lib/format";
import { ObjectActions } from "../objects";
import { about, isBehind, isReceiver, keyOf, type NodePipeline, rateNow, shapeOf, waitingOf } from "./pipelineState";
import { backlog, delayOf, samplesOf } from "./throughput";

const LINES = 100;

/** Samples of a chart: fewer are no curve. */
const CHARTED_MIN = 3;

/** The state of a pipeline, and the consequence if it is behind. */
function explanation(here: NodePipeline): string {
  const { state, stats } = here.place;
  const waiting = stats.waiting
    ? `${some(stats.waiting, "message is", "messages are")} waiting.`
    : "No messages are waiting.";
  if (state === "off")
    return isReceiver(here) ? `Stopped. ${waiting} New ones are queued until it starts.` : "Stopped.";
  if (!isReceiver(here))
    return `${upper(about(here.pipeline))}. It has sent ${some(stats.produced_total ?? 0, "message")}.`;
  if (!isBehind(here)) return `It keeps up. ${waiting}`;
  const delay = delayOf(waitingOf(here), rateNow(here));
  return `It is behind. ${waiting}${delay === undefined ? "" : ` At its current speed, they take ${span(delay)}.`} If the queue of the node fills up, the oldest ones are lost.`;
}

const RUNS_SHOWN = 5;

/** The latest runs of a program, newest first. */
function Runs({ node, name }: { node: string; name: string }) {
  const runs = useApi("/v1/nodes/{node}/pipelines/{name}/runs", { node, name }, { refetchInterval: 15_000 }).data
    ?.items;
  if (!runs?.length) return null;
  return (
    <section className="sec">
      <Head title="Latest runs" />
      <ul className="lines">
        {runs
          .slice(-RUNS_SHOWN)
          .toReversed()
          .map((run) => (
            <li key={run.id} className="row">
              <span className="s2 num">
                <Age since={run.started_ms} after=" ago" />
              </span>
              <span className={run.result && run.result !== "exit status: 0" ? "grow wrapped warn" : "grow wrapped"}>
                {run.result || "not ended"}
              </span>
              {run.took_ms != null && (
                <span className="s3 num">{run.took_ms < 10_000 ? `${run.took_ms} ms` : span(run.took_ms)}</span>
              )}
            </li>
          ))}
      </ul>
    </section>
  );
}

export function PipelinePanel({ pipeline, place, close }: NodePipeline & { close: () => void }) {
  const { name, spec } = pipeline;
  const { node } = place;
  const here = { pipeline, place };
  const samples = samplesOf(keyOf(here));
  const series = backlog(samples);
  const isOn = place.state !== "off";
  const log = useApi(
    "/v1/nodes/{node}/services/{unit}/log",
    { node, unit: `pipeline@${name}`, lines: LINES },
    { enabled: !!spec.run },
  ).data?.lines;
  const fact = (title: string, value: React.ReactNode) =>
    value ? (
      <>
        <span>{title}</span> <span className="wrapped">{value}</span>
      </>
    ) : null;
  const again = ask({
    title: "Replay",
    about: "Sends the messages of the last hours again, if they are still in the queue of the node.",
    fields: { hours: { label: "Hours", value: "1" } },
    make: ({ hours }) =>
      /^[1-9]\d*$/.test(hours) ? replay(node, name, Number(hours)) : "Enter a number of hours, like 1.",
  });
  return (
    <Panel
      title={
        <>
          <Glyph shape={shapeOf(here)} size={14} /> {name}
        </>
      }
      close={close}
      plan
    >
      <p className={place.reason ? "warn" : "s2"}>
        {place.reason ? <Said text={upper(place.reason)} /> : explanation(here)}
      </p>
      {!!spec.inputs?.length && samples.length >= CHARTED_MIN && (
        <Chart
          small
          title={`Waiting messages since ${when(series.from_ms)}`}
          series={series}
          lines={[{ values: series.fields[0]!.average, colour: isBehind(here) ? "var(--warn)" : "var(--ok)" }]}
          say={(value) => count(Math.round(value))}
        />
      )}
      <Tags resource={pipeline} />
      <div className="facts sec">
        {fact("Receives", (spec.inputs ?? []).join(", "))}
        {fact("Only", spec.filter)}
        {fact("Sends", spec.output_type)}
        {fact("Nodes", (spec.nodes ?? ["all"]).join(", "))}
        {fact("Received", !!spec.inputs?.length && some(place.stats.received_total ?? 0, "message"))}
        {fact("Sent", spec.output_type && some(place.stats.produced_total ?? 0, "message"))}
        {fact("Lost", place.stats.lost_total && <span className="bad">{count(place.stats.lost_total)}</span>)}
        {fact("Runs", spec.run && <code className="mono">{spec.run}</code>)}
        {fact("To", spec.to && "a receiver that only admins can see")}
      </div>
      {spec.run && <Runs node={node} name={name} />}
      {!!log?.length && (
        <div className="short-log">
          <LogLines lines={log} />
        </div>
      )}
      <div className="panel-foot stack">
        <Cmd text={turnPipeline(name, !isOn).command} />
        <div className="row top-aligned wrap">
          <ActionButton action={turnPipeline(name, !isOn)} look={isOn ? "" : "pri"} />
          {!!spec.inputs?.length && <FormButton question={again} />}
          <ObjectActions resource={pipeline} look="" />
        </div>
      </div>
    </Panel>
  );
}
