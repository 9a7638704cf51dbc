//! The pipelines of a node: sources and receivers of messages, and their queues.

import { Link, useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect, useRef } from "react";
import { create, declare, remove, replay, turnPipeline } from "../../api/actions";
import { useAsked, useMembers, useOthers } from "../../api/live";
import { type NodeStatus, paths, placeOn, type Resource } from "../../api/shapes";
import { Page, Panel } from "../../app/Page";
import type { Search } from "../../app/router";
import { ActionButton } from "../../components/ActionButton";
import { Age, Failed, Head, Said, Waiting } from "../../components/basics";
import { Chart } from "../../components/Chart";
import { Cmd } from "../../components/Cmd";
import { Glyph } from "../../components/Glyph";
import { LogLines } from "../../components/LogLines";
import { Spark } from "../../components/Spark";
import { Tags } from "../../components/Tags";
import { ask, FormButton, listOf, More, type Question } from "../../forms/FormDialog";
import { count, some, span, upper, when } from "../../lib/format";
import type { Glyph as Shape } from "../../lib/states";
import { BEHIND, backlog, delayOf, inWords, noteSample, rateOf, samplesOf } from "./throughput";

type Here = { pipeline: Resource; place: NodeStatus };
const isBehind = ({ place }: Here): boolean => place.stats.waiting > BEHIND;
const shapeOf = (here: Here): Shape =>
  here.place.state === "failed"
    ? "down"
    : here.place.state === "off"
      ? "stopped"
      : isBehind(here) || here.place.reason
        ? "warn"
        : "runs";
const keyOf = ({ pipeline, place }: Here): string => `${pipeline.uid} ${place.node}`;
const rateNow = (here: Here): number | undefined => rateOf(samplesOf(keyOf(here)));
const isReceiver = ({ pipeline }: Here): boolean => pipeline.spec.takes?.length > 0;

/** What a pipeline is, in a few words. */
function about({ spec }: Resource): string {
  const words = [
    spec.run && (spec.every_s ? `program, every ${spec.every_s} s` : "program"),
    spec.to && (spec.run ? "server" : "forwards messages"),
    spec.changed_only && "only changes",
    spec.takes?.length > 0 && spec.gives && `sends ${spec.gives}`,
  ];
  return words.filter(Boolean).join(", ");
}

function sentence(here: Here[]): string {
  const failed = here.find(({ place }) => place.state === "failed");
  if (failed) return `${failed.pipeline.name} has failed.`;
  const late = here.filter(isBehind).sort((a, b) => b.place.stats.waiting - a.place.stats.waiting)[0];
  if (late)
    return `${late.pipeline.name} is behind: ${count(late.place.stats.waiting)} messages are waiting${!rateNow(late) ? "" : `, and it processes ${inWords(rateNow(late))} per second`}.`;
  const odd = here.find(({ place }) => place.reason);
  if (odd) return `${odd.pipeline.name} has a problem.`;
  return here.length ? "All messages are processed." : "No pipelines yet.";
}

function losses(here: Here[]): string {
  const lost = here.reduce((sum, { place }) => sum + (place.stats.lost_total ?? 0), 0);
  return lost ? `${some(lost, "message was", "messages were")} lost.` : "Nothing is lost.";
}

/** Notes the counters whenever they were read. */
function useSamples(here: Here[], readAt: number): void {
  const last = useRef(here);
  last.current = here;
  useEffect(() => {
    for (const one of last.current) {
      const { taken_total: taken = 0, given_total: given = 0, waiting = 0 } = one.place.stats;
      noteSample(keyOf(one), { ms: readAt, total: isReceiver(one) ? taken : given, waiting });
    }
  }, [readAt]);
}

const newPipeline = (node: string): Question =>
  ask({
    title: "New pipeline",
    about: "Runs a program that sends or receives messages, or forwards them to a URL.",
    fields: {
      name: { label: "Name" },
      takes: { label: "Message types to receive", hint: "alarm" },
      run: { label: "Program", hint: "/opt/eth/collect --all" },
      every: { label: "Interval in seconds", hint: "empty: runs all the time" },
      gives: { label: "Type of the messages that the program prints" },
      to: { label: "Forward to", hint: "https://, smtp:// or dashboard" },
    },
    make: ({ name, takes, run, every, gives, to }) => {
      if (!name) return "Enter a name.";
      if (!run && !to) return "Enter a program or a receiver.";
      if (every && !/^[1-9]\d*$/.test(every)) return "Enter a number of seconds, like 30.";
      return create("pipeline", name, {
        nodes: [node],
        takes: takes ? listOf(takes) : undefined,
        run: run || undefined,
        every_s: every ? Number(every) : undefined,
        gives: gives || undefined,
        to: to || undefined,
      });
    },
  });

export function PipelinesPage() {
  const { name: node = "" } = useParams({ strict: false });
  const { show } = useSearch({ strict: false }) as Search;
  const pipelines = useOthers("pipeline");
  const { error, dataUpdatedAt } = useAsked(paths.all("pipeline"));
  const sources = (useOthers("source") ?? []).filter((one) => one.node === node);
  const navigate = useNavigate();
  const close = useCallback(
    () => void navigate({ to: ".", search: (now: Search) => ({ ...now, show: undefined }) }),
    [navigate],
  );
  const here = (pipelines ?? []).flatMap((pipeline) => {
    const place = placeOn(pipeline, node);
    return place ? [{ pipeline, place }] : [];
  });
  useSamples(here, dataUpdatedAt);
  const chosen = here.find(({ pipeline }) => pipeline.name === show);
  return (
    <Page
      title="Pipelines"
      isNow
      root={{ to: "/nodes", title: "Nodes" }}
      up={{ to: `/nodes/${node}`, title: node }}
      panel={chosen && <PipelinePanel {...chosen} close={close} key={chosen.pipeline.uid} />}
    >
      <div className="row top-aligned">
        <h1 className="say grow">{pipelines ? sentence(here) : "Pipelines"}</h1>
        <FormButton question={newPipeline(node)} look="s" />
      </div>
      {here.some(isReceiver) && (
        <p className="s2">{losses(here)} Each pipeline has its own position in the queue, so none waits for another.</p>
      )}
      {here
        .filter(({ place }) => place.reason)
        .map(({ pipeline, place }) => (
          <p key={pipeline.uid} className="warn small wrapped">
            {pipeline.name}: <Said text={place.reason} />
          </p>
        ))}
      {!pipelines && (error ? <Failed error={error} /> : <Waiting rows={6} />)}
      <Incoming pipelines={here.filter((one) => !isReceiver(one))} sources={sources} show={show} />
      <Outgoing pipelines={here.filter(isReceiver)} show={show} />
      {pipelines && !here.length && (
        <div className="nothing">
          <p>
            Programs send messages to a node, and pipelines process them. To test a pipeline that receives the type
            hello, use a key with the scope send:
          </p>
          <code className="cmd">{`curl -H @key http://127.0.0.1:9933/v1/messages -d '{"type": "hello", "body": {"text": "it works"}}'`}</code>
        </div>
      )}
    </Page>
  );
}

function Name({ one }: { one: Here }) {
  return (
    <Link to="." search={(now: Search) => ({ ...now, show: one.pipeline.name })} className="row pipeline">
      <Glyph shape={shapeOf(one)} title={one.place.state} />
      <span className="ell">
        <b>{one.pipeline.name}</b>
        <small className="s3 small ell">{about(one.pipeline)}</small>
      </span>
    </Link>
  );
}

/** The numbers of the latest message of a source. */
const latest = ({ stats }: NodeStatus): string =>
  Object.entries(stats)
    .map(([key, value]) => `${key} ${typeof value === "object" ? "…" : value}`)
    .join(", ");

/** Programs that produce messages, and the sources of which a dashboard keeps the latest message. */
function Incoming({ pipelines, sources, show }: { pipelines: Here[]; sources: Resource[]; show: string | undefined }) {
  const sourceOf = ({ pipeline, place }: Here) =>
    sources.find((source) => source.name === `${pipeline.name}@${place.node}`);
  const own = pipelines.map(sourceOf);
  const others = sources.filter((source) => !own.includes(source));
  if (!pipelines.length && !others.length) return null;
  const end = (source: Resource | undefined, rate?: number) => {
    const place = source?.places[0];
    return (
      <>
        <td className="optional">{source && <Spark kind="source" name={source.name} width={120} />}</td>
        <td className={place?.status.reason ? "optional warn" : "optional s2"}>
          <span className="ell values">
            {place ? place.status.reason || latest(place) : <span className="s3">not sent to a dashboard</span>}
          </span>
        </td>
        <td className="r num">{inWords(rate)}</td>
        <td className="r s3">{place ? <Age since={place.heard} after=" ago" /> : "–"}</td>
      </>
    );
  };
  return (
    <section className="sec">
      <Head title="Incoming" beside="sources of messages" more={<Link to="/sources">sources of all nodes</Link>} />
      <div className="scroll" tabIndex={0}>
        <table className="flow incoming">
          <thead>
            <tr>
              <th>Source</th>
              <th className="optional">Type</th>
              <th className="optional">Last hour</th>
              <th className="optional">Latest message</th>
              <th className="r">Per second</th>
              <th className="r">Newest</th>
            </tr>
          </thead>
          <tbody>
            {pipelines.map((one) => (
              <tr key={one.pipeline.uid} data-shown={one.pipeline.name === show || undefined}>
                <td>
                  <Name one={one} />
                </td>
                <td className="mono optional">{one.pipeline.spec.gives}</td>
                {end(sourceOf(one), rateNow(one))}
              </tr>
            ))}
            {others.map((source) => (
              <tr key={source.uid}>
                <td>
                  <span className="row">
                    <Glyph shape={source.places[0]?.status.reason ? "warn" : "runs"} />
                    <b>{source.name}</b>
                  </span>
                </td>
                <td className="mono optional">{source.places[0]?.status.type}</td>
                {end(source)}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}

/** The scale of the queue: powers of ten. */
const SCALE = ["1M", "100k", "10k", "1k", "100", "10", "0"];

/** Pipelines that receive messages, and where they are in the queue of the node. */
function Outgoing({ pipelines, show }: { pipelines: Here[]; show: string | undefined }) {
  if (!pipelines.length) return null;
  return (
    <section className="sec">
      <Head title="Outgoing" beside="receivers, and the messages that wait for them" />
      <div className="scroll" tabIndex={0}>
        <table className="flow">
          <thead>
            <tr>
              <th>Pipeline</th>
              <th className="optional">Receives</th>
              <th className="optional queue-scale">
                <b className="hidden">Position in the queue</b>
                <span aria-hidden>
                  {SCALE.map((one) => (
                    <i key={one}>{one}</i>
                  ))}
                </span>
              </th>
              <th className="r">Per second</th>
              <th className="r">Waiting</th>
            </tr>
          </thead>
          <tbody>
            {pipelines
              .toSorted((a, b) => Number(a.place.state === "off") - Number(b.place.state === "off"))
              .map((one) => (
                <tr key={one.pipeline.uid} data-shown={one.pipeline.name === show || undefined}>
                  <td>
                    <Name one={one} />
                  </td>
                  <td className="mono optional" title={one.pipeline.spec.takes.join(", ")}>
                    {one.pipeline.spec.takes[0]}
                    {one.pipeline.spec.takes.length > 1 && (
                      <span className="s3"> +{one.pipeline.spec.takes.length - 1}</span>
                    )}
                  </td>
                  <td className="optional">
                    <Position one={one} />
                  </td>
                  <td className="r num s2">{one.place.state === "off" ? "–" : inWords(rateNow(one))}</td>
                  <td className="r num">
                    <State one={one} />
                  </td>
                </tr>
              ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}

function Position({ one }: { one: Here }) {
  const waiting = one.place.stats.waiting ?? 0;
  const left = `${(1 - Math.min(1, Math.log10(1 + waiting) / (SCALE.length - 1))) * 100}%`;
  return (
    <span
      className="queue"
      data-off={one.place.state === "off" || undefined}
      data-behind={isBehind(one) || undefined}
      aria-hidden
    >
      <i style={{ width: left }} />
      <s style={{ left }} />
      <u style={{ left }} />
    </span>
  );
}

function State({ one }: { one: Here }) {
  const { waiting = 0, lost_total: lost = 0 } = one.place.stats;
  const delay = isBehind(one) ? delayOf(waiting, rateNow(one)) : undefined;
  return (
    <>
      <span className={isBehind(one) ? "warn" : waiting ? "" : "s3"}>
        {one.place.state === "off" && !waiting ? "stopped" : count(waiting)}
      </span>
      {delay !== undefined && <small className="small warn">{span(delay)} behind</small>}
      {lost > 0 && <small className="small bad">{count(lost)} lost</small>}
    </>
  );
}

const LINES = 100;

/** Samples of a chart: fewer are no curve. */
const CHARTED_MIN = 3;

/** Selects the nodes that run a pipeline. */
const placing = (pipeline: Resource, nodes: string[]): Question =>
  ask({
    title: "Select nodes",
    about: "On several nodes, each one processes the messages that it receives.",
    fields: {
      on: {
        label: "Nodes",
        hint: "None selected: all nodes, including future ones.",
        choices: nodes,
        many: true,
        value: (pipeline.spec.nodes ?? []).join(","),
      },
    },
    make: ({ on }) => {
      const made = declare("pipeline", undefined, { nodes: on ? listOf(on) : undefined }, pipeline);
      return typeof made === "string" ? made : { ...made, scope: "admin" };
    },
  });

/** The state of a pipeline, and the consequence if it is behind. */
function explanation(here: Here): string {
  const { state, stats } = here.place;
  const waiting = stats.waiting
    ? `${some(stats.waiting, "message is", "messages are")} waiting.`
    : "No messages are waiting.";
  if (state === "off")
    return isReceiver(here) ? `Stopped. ${waiting} New ones are queued until it starts.` : "Stopped.";
  if (!isReceiver(here))
    return `${upper(about(here.pipeline))}. It has sent ${some(stats.given_total ?? 0, "message")}.`;
  if (!isBehind(here)) return `It keeps up. ${waiting}`;
  const delay = delayOf(stats.waiting, rateNow(here));
  return `It is behind. ${waiting}${delay === undefined ? "" : ` At its current speed, they take ${span(delay)}.`} If the queue of the node fills up, the oldest ones are lost.`;
}

const RUNS_SHOWN = 5;

/** The latest runs of a program, newest first. */
function Runs({ node, name }: { node: string; name: string }) {
  type Run = { id: string; started_ms: number; took_ms?: number; result: string };
  const runs = useAsked<{ items: Run[] }>(
    `/v1/nodes/${encodeURIComponent(node)}/pipelines/${encodeURIComponent(name)}/runs`,
    15_000,
  ).data?.items;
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
              {run.took_ms !== undefined && (
                <span className="s3 num">{run.took_ms < 10_000 ? `${run.took_ms} ms` : span(run.took_ms)}</span>
              )}
            </li>
          ))}
      </ul>
    </section>
  );
}

function PipelinePanel({ pipeline, place, close }: Here & { close: () => void }) {
  const { name, spec } = pipeline;
  const { node } = place;
  const here = { pipeline, place };
  const nodes = useMembers().map((one) => one.name);
  const samples = samplesOf(keyOf(here));
  const series = backlog(samples);
  const isOn = place.state !== "off";
  const log = useAsked<{ lines: string[] }>(
    `/v1/nodes/${encodeURIComponent(node)}/services/${encodeURIComponent(`pipeline@${name}`)}/log?lines=${LINES}`,
    5_000,
    !!spec.run,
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
      {spec.takes?.length > 0 && samples.length >= CHARTED_MIN && (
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
        {fact("Receives", (spec.takes ?? []).join(", "))}
        {fact("Only", spec.only)}
        {fact("Sends", spec.gives)}
        {fact("Nodes", (spec.nodes ?? ["all"]).join(", "))}
        {fact("Received", spec.takes?.length > 0 && some(place.stats.taken_total ?? 0, "message"))}
        {fact("Sent", spec.gives && some(place.stats.given_total ?? 0, "message"))}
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
          {spec.takes?.length > 0 && <FormButton question={again} />}
          {nodes.length > 1 && <FormButton question={placing(pipeline, nodes)} />}
          <More
            questions={[
              {
                title: "Delete",
                about: "Waiting messages are discarded.",
                make: () => remove("pipeline", name),
                danger: true,
              },
            ]}
            done={close}
          />
        </div>
      </div>
    </Panel>
  );
}
