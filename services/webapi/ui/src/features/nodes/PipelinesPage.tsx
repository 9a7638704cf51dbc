//! The pipelines of a node: sources and receivers of messages, and their queues.

import { Link, useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect, useRef } from "react";
import { type NodeStatus, placeOn, type Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { Age, Failed, Head, Said, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Spark } from "../../components/Spark";
import { count, some, span } from "../../lib/format";
import { NewButton } from "../objects";
import { PipelinePanel } from "./PipelinePanel";
import { about, isBehind, isReceiver, keyOf, type NodePipeline, rateNow, shapeOf, waitingOf } from "./pipelineState";
import { delayOf, inWords, noteSample } from "./throughput";

function sentence(here: NodePipeline[]): string {
  const failed = here.find(({ place }) => place.state === "failed");
  if (failed) return `${failed.pipeline.name} has failed.`;
  const late = here.filter(isBehind).sort((a, b) => waitingOf(b) - waitingOf(a))[0];
  if (late)
    return `${late.pipeline.name} is behind: ${count(waitingOf(late))} messages are waiting${!rateNow(late) ? "" : `, and it processes ${inWords(rateNow(late))} per second`}.`;
  const odd = here.find(({ place }) => place.reason);
  if (odd) return `${odd.pipeline.name} has a problem.`;
  return here.length ? "All messages are processed." : "No pipelines yet.";
}

function losses(here: NodePipeline[]): string {
  const lost = here.reduce((sum, { place }) => sum + (place.stats.lost_total ?? 0), 0);
  return lost ? `${some(lost, "message was", "messages were")} lost.` : "Nothing is lost.";
}

/** Notes the counters whenever they were read. */
function useSamples(here: NodePipeline[], readAt: number): void {
  const last = useRef(here);
  last.current = here;
  useEffect(() => {
    for (const one of last.current) {
      const { received_total: received = 0, produced_total: produced = 0, waiting = 0 } = one.place.stats;
      noteSample(keyOf(one), { ms: readAt, total: isReceiver(one) ? received : produced, waiting });
    }
  }, [readAt]);
}

/** The fields that say what a pipeline does. */
const FEATURED = { "/spec/run": [], "/spec/every_s": [] };

export function PipelinesPage() {
  const { name: node = "" } = useParams({ strict: false });
  const { show } = useSearch({ strict: false }) as Search;
  const { resources: pipelines, ready, error, readAt } = useResources("pipeline");
  const sources = useResources("source").resources.filter((one) => one.node === node);
  const navigate = useNavigate();
  const close = useCallback(
    () => void navigate({ to: ".", search: (now: Search) => ({ ...now, show: undefined }) }),
    [navigate],
  );
  const here = pipelines.flatMap((pipeline) => {
    const place = placeOn(pipeline, node);
    return place ? [{ pipeline, place }] : [];
  });
  useSamples(here, readAt);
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
        <h1 className="say grow">{ready ? sentence(here) : "Pipelines"}</h1>
        <NewButton kind="pipeline" featured={FEATURED} />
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
      {!ready && (error ? <Failed error={error} /> : <Waiting rows={6} />)}
      <Incoming pipelines={here.filter((one) => !isReceiver(one))} sources={sources} show={show} />
      <Outgoing pipelines={here.filter(isReceiver)} show={show} />
      {ready && !here.length && (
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

function Name({ one }: { one: NodePipeline }) {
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
const latest = ({ stats }: NodeStatus<"source">): string =>
  Object.entries(stats)
    .map(([key, value]) => `${key} ${typeof value === "object" ? "…" : value}`)
    .join(", ");

/** Programs that produce messages, and the sources of which a dashboard keeps the latest message. */
function Incoming({
  pipelines,
  sources,
  show,
}: {
  pipelines: NodePipeline[];
  sources: Resource<"source">[];
  show: string | undefined;
}) {
  const sourceOf = ({ pipeline, place }: NodePipeline) =>
    sources.find((source) => source.name === `${pipeline.name}@${place.node}`);
  const own = pipelines.map(sourceOf);
  const others = sources.filter((source) => !own.includes(source));
  if (!pipelines.length && !others.length) return null;
  const end = (source: Resource<"source"> | undefined, rate?: number) => {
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
                <td className="mono optional">{one.pipeline.spec.output_type}</td>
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
function Outgoing({ pipelines, show }: { pipelines: NodePipeline[]; show: string | undefined }) {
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
                  <td className="mono optional" title={one.pipeline.spec.inputs?.join(", ")}>
                    <Types types={one.pipeline.spec.inputs} />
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

const Types = ({ types = [] }: { types?: string[] }) => (
  <>
    {types[0]}
    {types.length > 1 && <span className="s3"> +{types.length - 1}</span>}
  </>
);

function Position({ one }: { one: NodePipeline }) {
  const waiting = waitingOf(one);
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

function State({ one }: { one: NodePipeline }) {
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
