//! The overview: health, a map of all systems, capacity, jobs, and recent activity.

import { Link } from "@tanstack/react-router";
import { cancelJob, unpark } from "../../api/actions";
import { isServer, useConnection, useMembers, useQuorum } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import { useResources, useResourcesAt } from "../../api/resources";
import type { Node, PlannedMove } from "../../api/schema";
import { Page } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Bar, Head, Meter, Waiting } from "../../components/basics";
import { ErrorBoundary } from "../../components/ErrorBoundary";
import { Glyph } from "../../components/Glyph";
import { useAt } from "../../lib/at";
import { isInternal } from "../../lib/events";
import { fates } from "../../lib/failure";
import { count, sizeOf, some, span } from "../../lib/format";
import { jobTitle } from "../../lib/jobs";
import { counted, usageOf } from "../../lib/poolUsage";
import { useInProject } from "../../lib/projects";
import { memberStyle, silentNodes } from "../../lib/states";
import { HealthReport, useMemberStyle, useScore } from "../alarms";
import { JobProgress, Lines, useEvents } from "../events";
import { ClusterButtons } from "../nodes";
import { type Failure, FailureList, FailureReport, useFailure } from "./FailureReport";
import { NoQuorum, NoQuorumBanner } from "./NoQuorum";
import { Outages } from "./Outages";
import { Setup } from "./Setup";
import { isSmallSite, SmallSite } from "./SmallSite";
import { Legend, NAMED_MAX, SystemMap } from "./SystemMap";

export function OverviewPage() {
  const { resources: all, ready } = useResourcesAt("system");
  const systems = useInProject(all);
  const members = useMembers();
  const quorum = useQuorum();
  const { state } = useConnection();
  const at = useAt();
  const failure = useFailure(at === undefined && ready && !quorum?.degraded);
  if (!ready || !members.length)
    return (
      <Page title="Overview">
        <h1 className="hidden">Overview</h1>
        <Waiting rows={8} />
      </Page>
    );
  if (quorum?.degraded && state === "open")
    return (
      <Page title="Overview" ownBanner={<NoQuorumBanner quorum={quorum} />}>
        <NoQuorum quorum={quorum} systems={systems} members={members} />
      </Page>
    );
  const servers = members.filter(isServer);
  const isSmall = isSmallSite(servers.length, systems.length) && at === undefined;
  const top = (
    <>
      <ClusterButtons />
      <ErrorBoundary part="The health report">
        {failure.lost ? <FailureReport failure={failure} /> : <Health systems={systems} members={members} />}
      </ErrorBoundary>
      <ErrorBoundary part="The map of systems">
        {isSmall && !failure.lost ? (
          <SmallSite systems={systems} members={servers} point={failure.point} />
        ) : (
          <SystemsByNode systems={systems} members={servers} failure={failure} />
        )}
      </ErrorBoundary>
    </>
  );
  const parts = at === undefined && [
    <div key="setup">
      <ErrorBoundary part="The setup list">
        <Setup />
      </ErrorBoundary>
      <ErrorBoundary part="Capacity">
        <Capacity members={members} lost={failure.lost} migrations={failure.outcome?.migrations} />
      </ErrorBoundary>
    </div>,
    <div key="now">
      <ErrorBoundary part="The simulation">
        <FailureList failure={failure} />
      </ErrorBoundary>
      <ErrorBoundary part="The list of jobs">
        <Running />
      </ErrorBoundary>
    </div>,
  ];
  return (
    <Page title="Overview">
      <div className={isSmall ? undefined : "columns"}>
        <div>{top}</div>
        <div className={isSmall ? "thirds" : "beside-map"}>
          {parts}
          <ErrorBoundary part="Recent activity">
            <Recent />
          </ErrorBoundary>
        </div>
      </div>
    </Page>
  );
}

function Health({ systems, members }: { systems: Resource<"system">[]; members: Node[] }) {
  const at = useAt();
  const score = useScore(at === undefined);
  if (at !== undefined) return <h1 className="say">{some(systems.length, "system")} at that time</h1>;
  return score ? <HealthReport score={score} /> : <Outages systems={systems} members={members} />;
}

function SystemsByNode({
  systems,
  members,
  failure: { lost, outcome, point },
}: {
  systems: Resource<"system">[];
  members: Node[];
  failure: Failure;
}) {
  const fate = lost && outcome ? fates(outcome, lost) : undefined;
  const nodes = useResourcesAt("node").resources;
  const quorum = useQuorum();
  const silent = silentNodes(members);
  const on = Map.groupBy(systems, nodeOf);
  const lookOf = useMemberStyle();
  const at = useAt();
  return (
    <section className="sec">
      <Head
        title={lost ? `Systems by node, if ${lost} fails` : "Systems by node"}
        beside={`${count(systems.length)} on ${some(on.size, "node")}`}
        more={at === undefined && <Legend isNamed={systems.length <= NAMED_MAX} />}
      />
      <div className={systems.length > NAMED_MAX ? "maps" : "maps few"}>
        {members.map((member) => {
          const { glyph, word } = lookOf(member);
          const isOn = glyph === "runs" || glyph === "warn";
          const cpu = nodes.find((node) => node.uid === member.uid)?.stats.cpu_percent;
          const comes = fate?.comes(member.name);
          const here = [
            ...(on.get(member.name) ?? []),
            ...(comes?.size ? systems.filter((one) => comes.has(one.name)) : []),
          ];
          return (
            <div
              key={member.uid}
              className={lost === member.name ? "lost" : ""}
              onPointerEnter={() => point(member.name)}
              onPointerLeave={() => point(undefined)}
            >
              <Link to="/nodes/$name" params={{ name: member.name }} className="row map-head">
                {at === undefined &&
                  (lost === member.name ? <Glyph shape="down" /> : <Glyph shape={glyph} title={word} />)}
                <b className="ell">{member.name}</b>
                {at === undefined && quorum?.leader === member.name && members.length > 1 && (
                  <span className="s3 small">leader</span>
                )}
                <span className="s3 small end num">
                  {at !== undefined ? (
                    ""
                  ) : lost === member.name ? (
                    <span className="bad">fails</span>
                  ) : comes?.size ? (
                    <span className="busy">+{comes.size}</span>
                  ) : isOn ? (
                    cpu !== undefined && `${Math.round(cpu)}% CPU`
                  ) : glyph !== "parked" && member.for_ms ? (
                    `${word.toLowerCase()} ${span(member.for_ms)}`
                  ) : (
                    ""
                  )}
                </span>
              </Link>
              {member.parked && !here.length ? (
                <div className="vacant">
                  <span>Parked</span>
                  <ActionButton action={unpark(member.name)} look="s" />
                </div>
              ) : here.length ? (
                <SystemMap
                  systems={here}
                  silent={silent}
                  total={systems.length}
                  glyphOf={fate && ((system) => fate.glyphOn(member.name, system.name))}
                />
              ) : (
                <div className="vacant s3">No systems</div>
              )}
            </div>
          );
        })}
      </div>
    </section>
  );
}

/** `lost`: the node whose failure is simulated. Its memory is left out. */
function Capacity({ members, lost, migrations }: { members: Node[]; lost?: string; migrations?: PlannedMove[] }) {
  const hosts = useResources("node").resources;
  const pools = useResources("pool").resources;
  const online = new Set(members.filter((one) => memberStyle(one).glyph === "runs").map((one) => one.uid));
  const nodes = hosts.filter((node) => online.has(node.uid) && node.places[0]);
  const total = (pick: (node: Resource<"node">) => number | undefined) =>
    nodes.reduce((sum, node) => sum + (pick(node) ?? 0), 0);
  const memory = total((node) => node.places[0]!.status.memory_bytes);
  // Without the largest node, which is the worst that one failure can take.
  const left = memory - Math.max(0, ...nodes.map((node) => node.places[0]!.status.memory_bytes ?? 0));
  const promised = total((node) => node.stats.memory_committed_bytes);
  const cpus = total((node) => node.places[0]!.status.cpus);
  const busy = total((node) => ((node.stats.cpu_percent ?? 0) / 100) * node.places[0]!.status.cpus);
  const rooms = pools.flatMap(counted).map(usageOf);
  const capacity = rooms.reduce((sum, { whole }) => sum + whole, 0);
  const written = rooms.reduce((sum, { whole, free }) => sum + whole - free, 0);
  return (
    <section className="sec">
      <Head
        title="Capacity"
        more={
          nodes.length > 1 &&
          (promised < left ? (
            "memory is sufficient if one node fails"
          ) : (
            <span className="warn">memory is insufficient if one node fails</span>
          ))
        }
      />
      {lost && (
        <CapacityWithout lost={lost} nodes={nodes.filter((node) => node.name !== lost)} migrations={migrations} />
      )}
      {!lost && !!memory && (
        <Meter
          name="Memory allocated"
          value={sizeOf(promised, memory)}
          part={promised / memory}
          mark={nodes.length > 1 ? left / memory : undefined}
        />
      )}
      {!!cpus && (
        <Meter
          name={lost ? "CPU usage now" : "CPU usage"}
          value={`${Math.round((busy / cpus) * 100)}% of ${cpus}`}
          part={busy / cpus}
        />
      )}
      {!!capacity && (
        <Meter
          name={lost ? "Storage used now" : "Storage used"}
          value={sizeOf(written, capacity)}
          part={written / capacity}
        />
      )}
      {nodes.length > 1 && (
        <p className="s3 small">
          {lost
            ? "The memory includes the systems that would restart on other nodes."
            : "The mark shows the memory that is left if the largest node fails."}
        </p>
      )}
    </section>
  );
}

/** The memory of the remaining nodes, including the systems that would restart on them. */
function CapacityWithout({
  lost,
  nodes,
  migrations = [],
}: {
  lost: string;
  nodes: Resource<"node">[];
  migrations?: PlannedMove[];
}) {
  const restarted = new Set(migrations.map(({ system }) => system));
  const added = useResources("system").resources.reduce(
    (sum, { name, spec }) => sum + (restarted.has(name) ? spec.memory_bytes : 0),
    0,
  );
  const memory = nodes.reduce((sum, node) => sum + (node.places[0]!.status.memory_bytes ?? 0), 0);
  const allocated = nodes.reduce((sum, node) => sum + (node.stats.memory_committed_bytes ?? 0), added);
  return (
    <Meter
      name={`Memory allocated without ${lost}`}
      value={sizeOf(allocated, memory)}
      part={memory ? allocated / memory : 1}
      look="busy"
    />
  );
}

function Running() {
  const jobs = useResources("job").resources.filter((job) => job.state === "running");
  return (
    <section className="sec">
      <Head title="Jobs" more={<Link to="/jobs">all jobs</Link>} />
      {!jobs.length && <p className="s2">No jobs are running.</p>}
      {jobs.slice(0, 6).map((job) => {
        const { percent, step, cancellable } = job.places[0]!.status;
        return (
          <div key={job.uid} className="meter">
            <div className="row">
              <span className="ell">{jobTitle(job)}</span>
              <span className="s3 small end">{percent ? <JobProgress job={job} /> : step}</span>
              {cancellable && <ActionButton action={cancelJob(job.uid, nodeOf(job))} look="s quiet" />}
            </div>
            <Bar part={(percent ?? 0) / 100} look="busy" />
          </div>
        );
      })}
    </section>
  );
}

function Recent() {
  const at = useAt() ?? Infinity;
  const events = useEvents((one) => one.index <= at && !isInternal(one) && !one.refused, 8);
  return (
    <section className="sec">
      <Head title="Recent activity" more={<Link to="/events">all events</Link>} />
      <Lines events={events} />
    </section>
  );
}
