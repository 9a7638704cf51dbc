//! The nodes of a small site, each with its systems by name.

import { IconCube, IconDeviceDesktop } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { unpark } from "../../api/actions";
import { nodeOf, placeOn, type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { Node } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Meter, SystemLink } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { PortLinks, publishedPorts } from "../../components/PortLinks";
import { size, some, span } from "../../lib/format";
import { hostMemory } from "../../lib/memory";
import { addressOf } from "../../lib/rows";
import { memberStyle, silentNodes, systemStyle } from "../../lib/states";
import { useMemberStyle } from "../alarms";

/** Larger sites have a map. */
export const isSmallSite = (nodes: number, systems: number): boolean => nodes <= 6 && systems <= 60;

interface Props {
  systems: Resource<"system">[];
  members: Node[];
  /** The pointer is over a node, or over none. */
  point: (node: string | undefined) => void;
}

export function SmallSite({ systems, members, point }: Props) {
  const [on, silent] = [Map.groupBy(systems, nodeOf), silentNodes(members)];
  return (
    <div className="sec thirds">
      {members.map((member) => (
        <section
          key={member.uid}
          aria-label={`Node ${member.name}`}
          onPointerEnter={() => point(member.name)}
          onPointerLeave={() => point(undefined)}
        >
          <NodeHead member={member} />
          <SystemLines systems={on.get(member.name) ?? []} silent={silent} />
        </section>
      ))}
    </div>
  );
}

export const SystemLines = ({ systems, silent }: { systems: Resource<"system">[]; silent: ReadonlySet<string> }) => (
  <ul className="lines site-systems">
    {systems.map((system) => (
      <SystemLine key={system.uid} system={system} silent={silent} />
    ))}
    {!systems.length && <li className="row s3">No systems</li>}
  </ul>
);

function NodeHead({ member }: { member: Node }) {
  const { name, uid, for_ms } = member;
  const { glyph, word } = useMemberStyle()(member);
  const node = useResources("node").resources.find((one) => one.uid === uid);
  const pools = useResources("pool").resources.filter(({ spec }) => !spec.shared && spec.driver !== "mirror");
  const [host, isOn] = [node?.places[0]?.status, memberStyle(member).glyph === "runs"];
  const used = pools
    .map((pool) => placeOn(pool, name)?.stats)
    .map((one) => (one?.capacity_bytes ? 1 - (one.free_bytes ?? 0) / one.capacity_bytes : 0));
  const parts = {
    CPU: (node?.stats.cpu_percent ?? 0) / 100,
    Memory: hostMemory(node)?.used ?? 0,
    "Fullest pool": Math.max(0, ...used),
  };
  const uptime = node?.stats.uptime_s;
  return (
    <>
      <Link to="/nodes/$name" params={{ name }} className="row map-head">
        <Glyph shape={glyph} title={word} />
        <b className="ell">{name}</b>
        <span className="s3 small ell">{host?.cpus && `${some(host.cpus, "CPU")}, ${size(host.memory_bytes)}`}</span>
        <span className={glyph === "down" ? "bad small end taken" : "s3 small end taken"}>
          {!isOn
            ? `${word} ${for_ms ? span(for_ms) : ""}`
            : glyph === "parked"
              ? word
              : uptime && `up ${span(uptime * 1000)}`}
        </span>
      </Link>
      <div className="site-meters">
        {isOn &&
          Object.entries(parts).map(([title, part]) => (
            <Meter key={title} name={title} value={`${Math.round(part * 100)}%`} part={part} />
          ))}
        {member.parked && <ActionButton action={unpark(name)} look="s" />}
      </div>
    </>
  );
}

function SystemLine({ system, silent }: { system: Resource<"system">; silent: ReadonlySet<string> }) {
  const { glyph, word } = systemStyle(system, silent);
  const isContainer = system.spec.type === "container";
  const Icon = isContainer ? IconCube : IconDeviceDesktop;
  return (
    <li className="row">
      <Glyph shape={glyph} title={word} />
      <Icon
        size={15}
        stroke={1.75}
        className="icon s3"
        role="img"
        aria-label={isContainer ? "container" : "virtual machine"}
      />
      <span className="ell grow">
        <SystemLink name={system.name} />{" "}
        {!!statusOf(system).pending?.length && <span className="tag">Pending restart</span>}
      </span>
      {glyph !== "runs" ? (
        <span className={glyph === "down" ? "bad small taken" : "s2 small taken"}>{word}</span>
      ) : publishedPorts(system).length ? (
        <PortLinks system={system} most={1} />
      ) : (
        <span className="s2 small num ell">{addressOf(system)}</span>
      )}
    </li>
  );
}
