//! The page of a node: state, services with their logs, pools, networks and systems, and the plan for draining it.

import { useQuery } from "@tanstack/react-query";
import { Link, useLocation, useNavigate, useParams } from "@tanstack/react-router";
import { useCallback } from "react";
import * as actions from "../../api/actions";
import { unpark } from "../../api/actions";
import { sendPlan } from "../../api/client";
import { isServer, useMembers, useQuorum } from "../../api/live";
import { type ApiRequest, request } from "../../api/request";
import { nodeOf, placeOn, type Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { Kind, Node, Plan } from "../../api/schema";
import { Page } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Failed, Head, Meter, SystemLink, Waiting } from "../../components/basics";
import { Chart, useSeries, valuesOf } from "../../components/Chart";
import { ErrorBoundary, onDemand } from "../../components/ErrorBoundary";
import { Glyph } from "../../components/Glyph";
import { Remedies } from "../../components/Remedies";
import { Tags } from "../../components/Tags";
import { ask, FormButton, More, type Question, YES_NO } from "../../forms/FormDialog";
import { listed, sizeOf, some, span, upper } from "../../lib/format";
import { useNamed } from "../../lib/hooks";
import { hostMemory } from "../../lib/memory";
import { memberStyle, partGlyph, silentNodes } from "../../lib/states";
import { isOfNode, Notes, useMemberStyle, useScore } from "../alarms";
import { isSmallSite, SystemLines, SystemMap } from "../overview";
import { Drained, Park } from "./Park";
import { askToGoDown, MaintenanceFailure, maintenanceWord, Progress } from "./Reboot";
import { Log, Units } from "./Services";

const NodeDevices = onDemand(() => import("./NodeDevices"));
const Recover = onDemand(() => import("./Recover"));
const NodeLinks = onDemand(() => import("./NodeLinks"));

export function NodePage() {
  const { name = "", unit } = useParams({ strict: false });
  const isParking = useLocation().pathname.endsWith("/park");
  const members = useMembers();
  const navigate = useNavigate();
  const member = useNamed(
    members,
    name,
    (name) => void navigate({ to: "/nodes/$name", params: { name }, replace: true }),
  );
  const close = useCallback(() => void navigate({ to: "/nodes/$name", params: { name } }), [navigate, name]);
  const panel = unit ? (
    <Log node={name} unit={unit} close={close} key={`${name} ${unit}`} />
  ) : isParking && member ? (
    <Park member={member} close={close} key={member.uid} />
  ) : undefined;
  return (
    <Page title={name} isNow up={{ to: "/nodes", title: "Nodes" }} panel={panel}>
      {member && isServer(member) && memberStyle(member).glyph === "down" ? (
        <DownNode member={member} members={members} key={member.uid} />
      ) : member ? (
        <NodeDetails member={member} members={members} key={member.uid} />
      ) : members.length ? (
        <h1 className="say">There is no node {name}.</h1>
      ) : (
        <Waiting rows={10} />
      )}
    </Page>
  );
}

function DownNode({ member, members }: { member: Node; members: Node[] }) {
  const { name } = member;
  const node = useResources("node").resources.find((one) => one.uid === member.uid);
  const maintenance = node?.spec.maintenance;
  const mayPark = {
    title: "Park",
    about: `No alarms are raised for ${name} until you unpark it.`,
    make: () => actions.park(name),
  };
  return (
    <>
      {maintenance && maintenanceWord(maintenance) !== "drained" && <Progress name={name} maintenance={maintenance} />}
      <ErrorBoundary part="The recovery">
        <Recover member={member} fallback={<Waiting rows={8} />} />
      </ErrorBoundary>
      <section className="sec">
        <Head title="Other options" more={<More questions={useQuestions(member, members)} />} />
        <ul className="lines">
          <Option title={`${name} is switched off on purpose`} about="Its systems stay down, and its alarms end.">
            <FormButton question={mayPark} />
          </Option>
          <Option
            title={`${name} will not come back`}
            about="Recover its systems first. Then remove it, and add another server."
          >
            <FormButton question={removing(name)} />
          </Option>
        </ul>
      </section>
      <Notes of={(kind, problem) => isOfNode(member, kind, problem)} />
    </>
  );
}

const Option = ({ title, about, children }: { title: string; about: string; children: React.ReactNode }) => (
  <li className="row plan-row">
    <span className="grow">
      <b>{title}</b>
      <p className="s2 small">{about}</p>
    </span>
    {children}
  </li>
);

function NodeDetails({ member, members }: { member: Node; members: Node[] }) {
  const allSystems = useResources("system").resources;
  const hosts = useResources("node").resources;
  const pools = useResources("pool").resources;
  const networks = useResources("network").resources;
  const systems = allSystems.filter((one) => nodeOf(one) === member.name);
  const node = hosts.find((one) => one.uid === member.uid);
  const host = node?.places[0]?.status;
  const stats = node?.stats ?? {};
  const maintenance = node?.spec.maintenance;
  const { glyph, word } = useMemberStyle()(member);
  const isOn = memberStyle(member).glyph === "runs";
  const series = useSeries("node", member.name);
  const [cpu, free] = [valuesOf(series, "cpu_percent"), valuesOf(series, "memory_available_bytes")];
  const memory = hostMemory(node);
  const hasFailedService = useScore()?.groups.some(
    ({ kind, problems }) => kind === "service" && problems.some((one) => one.node === member.name),
  );
  const on = <K extends Kind>(all: Resource<K>[] = []) =>
    all.flatMap((resource) => {
      const place = placeOn(resource, member.name);
      return place ? [{ resource, place }] : [];
    });
  return (
    <>
      <div className="row wrap" style={{ marginBottom: 14 }}>
        <Glyph shape={glyph} size={14} title={word} />
        <h1 className="state">{word}</h1>
        <span className="s2 small">
          {[
            isOn && stats.uptime_s && `up ${span(stats.uptime_s * 1000)}`,
            !isOn && member.for_ms && `for ${span(member.for_ms)}`,
            member.address,
            node?.runtime.is_witness && "witness: votes, and runs no systems",
            host?.cpu_model !== "host" && host?.cpu_model,
            host?.kernel && `Linux ${host.kernel}`,
            stats.acp_version && `ACP ${stats.acp_version}`,
            isOn && stats.celsius && `${stats.celsius} °C`,
            isOn && stats.reboot_needed && `reboot needed: ${stats.reboot_needed}`,
          ]
            .filter(Boolean)
            .join(" · ")}
        </span>
        <span className="grow" />
        {member.parked ? (
          <ActionButton action={unpark(member.name)} look="pri" />
        ) : (
          members.length > 1 && (
            <Link to="/nodes/$name/park" params={{ name: member.name }} className="btn">
              {maintenance?.action === "drain" ? "Park node" : "Drain node"}
            </Link>
          )
        )}
        {isOn && <FormButton question={askToGoDown(member.name, "reboot", members.length < 2)} />}
        <More questions={useQuestions(member, members)} />
      </div>
      {node && <Tags resource={node} hasKey />}
      {maintenance &&
        (maintenanceWord(maintenance) === "drained" ? (
          <Drained name={member.name} />
        ) : (
          <Progress name={member.name} maintenance={maintenance} />
        ))}
      {!maintenance && node?.runtime.maintenance_failure && (
        <MaintenanceFailure name={member.name} reason={node.runtime.maintenance_failure} />
      )}
      {!isOn && member.liveness && (
        <p className="s2" style={{ marginBottom: 12 }}>
          {member.liveness.evidence}
        </p>
      )}
      <Notes of={(kind, problem) => isOfNode(member, kind, problem)} />
      {isOn && host?.cpus && (
        <div className="measures">
          {cpu ? (
            <Chart
              small
              title="CPU usage"
              series={series!}
              lines={[{ values: cpu, colour: "var(--ok)" }]}
              top={100}
              say={(value) => `${Math.round(value)}% of ${host.cpus}`}
            />
          ) : (
            <Meter
              name="CPU usage"
              value={`${Math.round(stats.cpu_percent ?? 0)}% of ${host.cpus}`}
              part={(stats.cpu_percent ?? 0) / 100}
            />
          )}
          {free ? (
            <Chart
              small
              title="Memory used"
              series={series!}
              lines={[{ values: free.map((one) => one && host.memory_bytes - one), colour: "var(--ok)" }]}
              top={host.memory_bytes}
              say={(value) => sizeOf(value, host.memory_bytes)}
            />
          ) : (
            <Meter
              name="Memory used"
              value={sizeOf(memory ? memory.whole - memory.free : 0, host.memory_bytes)}
              part={memory?.used ?? 0}
            />
          )}
          <Meter
            name="Memory allocated"
            value={sizeOf(stats.memory_committed_bytes ?? 0, host.memory_bytes)}
            part={(stats.memory_committed_bytes ?? 0) / host.memory_bytes}
          />
        </div>
      )}
      {isOn && stats.hugepages_bytes && (
        <p className="s2 small" style={{ marginTop: 12 }}>
          Huge pages: {sizeOf(stats.hugepages_bytes - (stats.hugepages_available_bytes ?? 0), stats.hugepages_bytes)}{" "}
          allocated. All of them count as used memory.
        </p>
      )}
      {host?.accelerator_reason && (
        <p className="warn small" style={{ marginTop: 12 }}>
          Guests are slow: {host.accelerator_reason}
        </p>
      )}
      <div className="columns even sec">
        <Systems systems={systems} members={members} />
        <div>
          <section>
            <Head title="Pools" more={<Link to="/storage">all pools</Link>} />
            {on(pools).map(({ resource: pool, place }) => {
              const { capacity_bytes: whole, free_bytes: free = 0 } = place.stats;
              if (!whole)
                return (
                  <p key={pool.uid} className="row small meter">
                    <Link to="/storage/$name" params={{ name: pool.name }} search={{ show: member.name }}>
                      <b>{pool.name}</b>
                    </Link>{" "}
                    <span className={place.state === "failed" ? "bad end" : "s3 end"}>{place.state}</span>
                  </p>
                );
              return (
                <Meter
                  key={pool.uid}
                  name={
                    <>
                      <b>{pool.name}</b> <span className="s3">{pool.spec.driver}</span>
                    </>
                  }
                  value={sizeOf(whole - free, whole)}
                  part={1 - free / whole}
                  look={free / whole < 0.1 ? "warn" : ""}
                />
              );
            })}
            {!on(pools).length && <p className="s2">No pools</p>}
          </section>
          <section className="sec">
            <Head title="Networks" more={<Link to="/network">all networks</Link>} />
            {on(networks).map(({ resource: network, place }) => (
              <div key={network.uid} className="row" style={{ height: 30 }}>
                <Glyph shape={partGlyph(place.state)} title={place.state} />
                <Link to="/network/$name" params={{ name: network.name }}>
                  <b>{network.name}</b>
                </Link>
                <span className="s2">{network.spec.address ?? network.spec.address6}</span>
                <span className="s3 small end">{some(place.status.taps?.length ?? 0, "active interface")}</span>
              </div>
            ))}
          </section>
          <Pipelines node={member.name} />
        </div>
      </div>
      <ErrorBoundary part="The list of links">{isOn && <NodeLinks node={member.name} />}</ErrorBoundary>
      <ErrorBoundary part="The list of devices">
        <NodeDevices node={member.name} />
      </ErrorBoundary>
      <details className="sec" open={hasFailedService || undefined}>
        <summary className="s2">Services of ACP</summary>
        <Units node={member.name} isOn={isOn} />
      </details>
    </>
  );
}

/** Pipelines of messages. */
function Pipelines({ node }: { node: string }) {
  const { resources: pipelines, ready } = useResources("pipeline");
  if (!ready) return null;
  const here = pipelines.filter((one) => placeOn(one, node));
  const failed = here.filter((one) => placeOn(one, node)!.state === "failed").length;
  return (
    <section className="sec">
      <Head
        title="Pipelines"
        more={
          <Link to="/nodes/$name/pipelines" params={{ name: node }}>
            all pipelines
          </Link>
        }
      />
      <p className="s2">
        {here.length ? `${some(here.length, "pipeline")}: ${listed(here.map((one) => one.name))}` : "No pipelines yet."}{" "}
        {failed > 0 && <span className="bad">{failed} failed</span>}
      </p>
    </section>
  );
}

/** The menu of a node. Most actions need a cluster. */
function useQuestions(member: Node, members: Node[]): (Question | false)[] {
  const { name, address } = member;
  const quorum = useQuorum();
  const isVoter = !!quorum?.voters.some((one) => one.name === name);
  const isOn = memberStyle(member).glyph === "runs";
  return [
    ask({
      title: "Rename",
      about: "Systems keep running.",
      fields: { to: { label: "New name", value: name } },
      make: ({ to }) => (to && to !== name ? actions.renameNode(name, to) : "Enter another name."),
    }),
    !!address &&
      ask({
        title: "Change address",
        about: "The address that other nodes connect to. The node has to have it already.",
        fields: { address: { label: "Address", value: address } },
        make: ({ address: to }) => (to && to !== address ? actions.readdress(name, to) : "Enter another address."),
      }),
    !!address &&
      ask({
        title: "Change domain",
        about: "Nodes of a domain are connected by one link and reach each other by multicast.",
        fields: { domain: { label: "Domain", value: member.domain ?? "" } },
        make: ({ domain }) =>
          domain && domain !== member.domain ? actions.assignDomain(name, domain) : "Enter another domain.",
      }),
    isVoter &&
      quorum?.leader !== name &&
      isOn && {
        title: "Make leader",
        about: "This node leads the cluster's log. Nothing is interrupted.",
        make: () => actions.transfer(name),
      },
    isOn && askToGoDown(name, "shutdown", members.length < 2),
    members.length > 1 &&
      isOn && {
        title: "Remove from cluster",
        about: (
          <>
            <Removal node={name} />
            <p>
              The node keeps no schedules and no users. Nothing backs up its systems until you create a schedule there.
            </p>
          </>
        ),
        make: () => actions.leave(name),
        danger: true,
      },
    members.length > 1 && !isOn && removing(name),
  ];
}

const removing = (name: string): Question =>
  ask({
    title: "Remove node",
    about: ({ force }) => <Removal node={name} force={force === "yes" || undefined} />,
    fields: { force: { label: "Give up the systems on it", value: "no", choices: YES_NO } },
    make: ({ force }) => actions.removeNode(name, force === "yes" || undefined),
    danger: true,
  });

/** The effects of removing a node, and what prevents it. */
function Removal({ node, force }: { node: string; force?: true }) {
  const plan = request("DELETE", "/v1/nodes/{node}", { node, force, plan: true }) as ApiRequest<Plan>;
  const { data, error, refetch } = useQuery({
    queryKey: [plan],
    queryFn: () => sendPlan(plan),
    retry: false,
    gcTime: 0,
  });
  if (error) return <Failed error={error} />;
  if (!data) return <Waiting rows={3} />;
  return (
    <ul className="lines">
      {data.obstacles.map((one) => (
        <li key={one.message} className="warn plan-line">
          {upper(one.message)}
          <Remedies remedies={one.remedies} done={() => void refetch()} />
        </li>
      ))}
      {data.effects.map((one) => (
        <li key={one} className="plan-line">
          {upper(one)}
        </li>
      ))}
    </ul>
  );
}

function Systems({ systems, members }: { systems: Resource<"system">[]; members: Node[] }) {
  const busiest = [...systems].sort((a, b) => (b.stats.cpu_percent ?? 0) - (a.stats.cpu_percent ?? 0)).slice(0, 3);
  return (
    <section>
      <Head
        title={some(systems.length, "system")}
        more={
          systems.length > 3 && (
            <>
              highest load:{" "}
              {busiest.map((one, at) => (
                <span key={one.uid}>
                  {at ? ", " : ""}
                  <SystemLink name={one.name} />
                </span>
              ))}
            </>
          )
        }
      />
      {systems.length && isSmallSite(1, systems.length) ? (
        <SystemLines systems={systems} silent={silentNodes(members)} />
      ) : systems.length ? (
        <SystemMap systems={systems} silent={silentNodes(members)} total={systems.length} />
      ) : (
        <p className="s2">No systems</p>
      )}
    </section>
  );
}
