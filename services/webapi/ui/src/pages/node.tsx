//! The page of a node: state, services with their logs, pools, networks and systems, and the plan for draining it.

import { Link, useLocation, useNavigate, useParams } from "@tanstack/react-router";
import { useCallback, useState } from "react";
import * as actions from "../actions";
import { unpark } from "../actions";
import { useAsked, useMembers, useNamed, useNow, useOthers, useQuorum } from "../api/live";
import { type List, type Member, nodeOf, placeOn, statusOf, type Thing, type Unit } from "../api/shapes";
import { ask, More, type Question } from "../parts/ask";
import { Age, Failed, Head, Meter, SystemLink, Waiting } from "../parts/bits";
import { Chart, useSeries, valuesOf } from "../parts/chart";
import { Do } from "../parts/do";
import { Glyph } from "../parts/glyph";
import { LogLines } from "../parts/log";
import { SystemMap } from "../parts/map";
import { Page, Panel } from "../parts/page";
import { Drained, Park } from "../parts/park";
import { Passthrough } from "../parts/passthrough";
import { askToGoDown, type Maintenance, MaintenanceFailure, maintenanceWord, Progress } from "../parts/reboot";
import { isOfNode, Notes, useMemberLook } from "../parts/score";
import { Tags } from "../parts/tags";
import { memberLook, partGlyph, silentNodes } from "../states";
import { listed, size, sizeOf, some, span, upper } from "../words";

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
      {member ? (
        <Node member={member} members={members} key={member.uid} />
      ) : members.length ? (
        <h1 className="say">There is no node {name}.</h1>
      ) : (
        <Waiting rows={10} />
      )}
    </Page>
  );
}

function Node({ member, members }: { member: Member; members: Member[] }) {
  const { of } = useNow();
  const systems = (of.system ?? []).filter((one) => nodeOf(one) === member.name);
  const node = of.node?.find((one) => one.uid === member.uid);
  const host = node ? statusOf(node) : {};
  const stats = node?.stats ?? {};
  const maintenance: Maintenance | undefined = node?.spec.maintenance;
  const { glyph, word } = useMemberLook()(member);
  const isOn = memberLook(member).glyph === "runs";
  const series = useSeries("node", member.name);
  const [cpu, free] = [valuesOf(series, "cpu_percent"), valuesOf(series, "memory_available_bytes")];
  const on = (kind: "pool" | "network") =>
    (of[kind] ?? []).flatMap((thing) => {
      const place = placeOn(thing, member.name);
      return place ? [{ thing, place }] : [];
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
            host.cpu_model && host.cpu_model !== "host" && host.cpu_model,
            host.kernel && `Linux ${host.kernel}`,
            stats.acp_version && `ACP ${stats.acp_version}`,
            isOn && stats.celsius && `${stats.celsius} °C`,
            isOn && stats.reboot_needed && `reboot needed: ${stats.reboot_needed}`,
          ]
            .filter(Boolean)
            .join(" · ")}
        </span>
        <span className="grow" />
        {member.parked ? (
          <Do action={unpark(member.name)} look="pri" />
        ) : (
          members.length > 1 && (
            <Link to="/nodes/$name/park" params={{ name: member.name }} className="btn">
              Drain node
            </Link>
          )
        )}
        <More questions={useQuestions(member, members)} />
      </div>
      {node && <Tags thing={node} hasKey />}
      {maintenance &&
        (maintenanceWord(maintenance) === "drained" ? (
          <Drained name={member.name} />
        ) : (
          <Progress name={member.name} maintenance={maintenance} />
        ))}
      {!maintenance && node?.spec.maintenance_failure && (
        <MaintenanceFailure name={member.name} why={node.spec.maintenance_failure} />
      )}
      {!isOn && member.judged && (
        <p className="s2" style={{ marginBottom: 12 }}>
          {member.judged.evidence}
        </p>
      )}
      <Notes of={(kind, trouble) => isOfNode(member, kind, trouble)} />
      {isOn && host.cpus && (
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
              value={sizeOf(host.memory_bytes - stats.memory_available_bytes, host.memory_bytes)}
              part={1 - stats.memory_available_bytes / host.memory_bytes}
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
          Huge pages: {sizeOf(stats.hugepages_bytes - stats.hugepages_available_bytes, stats.hugepages_bytes)}{" "}
          allocated. All of them count as used memory.
        </p>
      )}
      {host.accelerator_reason && (
        <p className="warn small" style={{ marginTop: 12 }}>
          Guests are slow: {host.accelerator_reason}
        </p>
      )}
      <div className="columns even sec">
        <Units node={member.name} isOn={isOn} />
        <div>
          <section>
            <Head title="Pools" more={<Link to="/storage">all pools</Link>} />
            {on("pool").map(({ thing: pool, place }) => {
              const { capacity_bytes: whole, free_bytes: free } = place.stats;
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
            {!on("pool").length && <p className="s2">No pools</p>}
          </section>
          <section className="sec">
            <Head title="Networks" more={<Link to="/network">all networks</Link>} />
            {on("network").map(({ thing: network, place }) => (
              <div key={network.uid} className="row" style={{ height: 30 }}>
                <Glyph shape={partGlyph(place.state)} title={place.state} />
                <Link to="/network/$name" params={{ name: network.name }}>
                  <b>{network.name}</b>
                </Link>
                <span className="s2">{network.spec.address}</span>
                <span className="s3 small end">{some(place.status.taps?.length ?? 0, "active interface")}</span>
              </div>
            ))}
          </section>
          <Pipelines node={member.name} />
          <Systems systems={systems} members={members} />
        </div>
      </div>
      <Passthrough node={member.name} systems={systems} />
    </>
  );
}

/** Pipelines of messages. */
function Pipelines({ node }: { node: string }) {
  const pipelines = useOthers("pipeline");
  if (!pipelines) return null;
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
function useQuestions(member: Member, members: Member[]): (Question | false)[] {
  const { name, address } = member;
  const quorum = useQuorum();
  const isVoter = !!quorum?.voters.some((one) => one.name === name);
  const isOn = memberLook(member).glyph === "runs";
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
    isOn && askToGoDown(name, "reboot", members.length < 2),
    isOn && askToGoDown(name, "shutdown", members.length < 2),
    members.length > 1 &&
      isOn && {
        title: "Remove from cluster",
        about: <Removal node={name} />,
        make: () => actions.leave(name),
        danger: true,
      },
    members.length > 1 &&
      !isOn && {
        title: "Remove node",
        about: <Removal node={name} />,
        make: () => actions.removeNode(name),
        danger: true,
      },
  ];
}

/** The effects of removing a node, and what prevents it. */
function Removal({ node }: { node: string }) {
  const { data, error } = useAsked<{ effects: string[]; clashes: string[] }>(
    `/v1/nodes/${encodeURIComponent(node)}/removal`,
  );
  if (error) return <Failed error={error} />;
  if (!data) return <Waiting rows={3} />;
  return (
    <ul className="lines">
      {data.clashes.map((one) => (
        <li key={one} className="warn plan-line">
          {upper(one)}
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

function Systems({ systems, members }: { systems: Thing[]; members: Member[] }) {
  const busiest = [...systems].sort((a, b) => (b.stats.cpu_percent ?? 0) - (a.stats.cpu_percent ?? 0)).slice(0, 3);
  return (
    <section className="sec">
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
      {systems.length ? (
        <SystemMap systems={systems} silent={silentNodes(members)} total={systems.length} />
      ) : (
        <p className="s2">No systems</p>
      )}
    </section>
  );
}

/** Workers that are listed one by one. */
const WORKERS = 4;

function Units({ node, isOn }: { node: string; isOn: boolean }) {
  const { data, error, refetch } = useAsked<List<Unit>>(
    `/v1/nodes/${encodeURIComponent(node)}/services?limit=1000`,
    5_000,
    isOn,
  );
  const units = data?.items ?? [];
  const isOwn = (unit: Unit) => !unit.name.includes("@");
  const [isOpen, setOpen] = useState(false);
  const names = new Map((useNow().of.system ?? []).map((system) => [system.uid.replaceAll("-", ""), system.name]));
  const workers = units.filter((unit) => !isOwn(unit));
  // Those that are well are one row, however many guests there are.
  const well = workers.filter((unit) => unit.status.state === "ready" && !unit.status.restarts);
  const isFolded = well.length > WORKERS && !isOpen;
  return (
    <section>
      <Head
        title="Services"
        more={
          units.length
            ? `${size(units.filter((unit) => unit.status.template !== "qemu").reduce((sum, unit) => sum + unit.stats.memory_bytes, 0))} without guests`
            : ""
        }
      />
      {!isOn ? (
        <p className="s2">Not available while the node is offline.</p>
      ) : error && !data ? (
        <Failed error={error} retry={() => void refetch()} />
      ) : !data ? (
        <Waiting rows={8} />
      ) : (
        <div className="scroll" tabIndex={0}>
          <table className="units">
            <thead>
              <tr>
                <th>Service</th>
                <th className="optional process">Process</th>
                <th className="r">Memory</th>
                <th className="r">Restarts</th>
                <th className="r optional">Since</th>
              </tr>
            </thead>
            <tbody>
              {[...units.filter(isOwn), ...workers.filter((unit) => !isFolded || !well.includes(unit))].map((unit) => (
                <tr key={unit.name}>
                  <td>
                    <Link to="/nodes/$name/services/$unit" params={{ name: node, unit: unit.name }} className="row">
                      <Glyph shape={partGlyph(unit.status.state)} title={unit.status.state} />
                      <UnitName name={unit.name} names={names} />
                      {unit.status.state !== "ready" && (
                        <span className="s3 small">{unit.status.reason || unit.status.state}</span>
                      )}
                    </Link>
                  </td>
                  <td className="optional process s2 num">{unit.status.pid}</td>
                  <td className="r num">{size(unit.stats.memory_bytes)}</td>
                  <td className={unit.status.restarts ? "r num warn" : "r num s3"}>{unit.status.restarts}</td>
                  <td className="r optional s2">
                    <Age since={unit.status.since_ms} />
                  </td>
                </tr>
              ))}
              {isFolded && (
                <tr>
                  <td>
                    <button type="button" className="row" onClick={() => setOpen(true)}>
                      <Glyph shape="runs" title="ready" />
                      <b>{well.length} others</b> <span className="s3 small">guests, pipelines</span>
                    </button>
                  </td>
                  <td className="optional process" />
                  <td className="r num">{size(well.reduce((sum, unit) => sum + unit.stats.memory_bytes, 0))}</td>
                  <td className="r num s3">0</td>
                  <td className="optional" />
                </tr>
              )}
            </tbody>
          </table>
        </div>
      )}
    </section>
  );
}

/** What serves one system is called by that system's name. */
function UnitName({ name, names }: { name: string; names: Map<string, string> }) {
  const [template = "", instance = ""] = name.split("@");
  const system = names.get(instance);
  if (!system) return <b className="ell unit">{name}</b>;
  return (
    <>
      <b>{template}</b> <span className="s2 ell unit">of {system}</span>
    </>
  );
}

const LOG_LINES = 500;

function Log({ node, unit, close }: { node: string; unit: string; close: () => void }) {
  const { data, error, refetch } = useAsked<{ lines: string[] }>(
    `/v1/nodes/${encodeURIComponent(node)}/services/${encodeURIComponent(unit)}/log?lines=${LOG_LINES}`,
    2_000,
  );
  const units = useAsked<List<Unit>>(`/v1/nodes/${encodeURIComponent(node)}/services?limit=1000`).data?.items;
  const isOff = ["stopped", "failed"].includes(units?.find((one) => one.name === unit)?.status.state ?? "");
  return (
    <Panel title={unit} close={close} wide>
      <div className="row">
        {isOff ? (
          <Do action={actions.unit(node, unit, "start")} look="pri s" />
        ) : (
          <Do action={actions.unit(node, unit, "restart")} look="s" />
        )}
        {!isOff && <Do action={actions.unit(node, unit, "stop")} look="s" />}
        <span className="s3 small end">the last {LOG_LINES} lines, live</span>
      </div>
      {error && !data ? (
        <Failed error={error} retry={() => void refetch()} />
      ) : !data ? (
        <Waiting rows={12} />
      ) : data.lines.length ? (
        <LogLines lines={data.lines} />
      ) : (
        <p className="s2">No output yet.</p>
      )}
    </Panel>
  );
}
