//! The nodes of the cluster with their state and load, failover, and simulations.

import { Link, useNavigate, useSearch } from "@tanstack/react-router";
import { isServer, useMembers, useQuorum } from "../../api/live";
import { nodeOf, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { Bar, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { listed, size, some, span } from "../../lib/format";
import { hostMemory } from "../../lib/memory";
import { memberStyle } from "../../lib/states";
import { useMemberStyle } from "../alarms";
import { LaterSections } from "../objects";
import { WhatIf } from "../systems";
import { Balance } from "./Balance";
import { AddNodeButton, JoinButton } from "./buttons";
import { FailoverPart } from "./Failover";
import { maintenanceWord } from "./Reboot";
import { Selftest } from "./Selftest";
import { SupportBundle } from "./SupportBundle";
import { Upgrades } from "./Upgrades";

export function NodesPage() {
  const members = useMembers();
  const systems = useResources("system").resources;
  const hosts = useResources("node").resources;
  const quorum = useQuorum();
  const lookOf = useMemberStyle();
  const { show = "" } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const on = Map.groupBy(systems, nodeOf);
  const away = members.filter((one) => !["runs", "parked"].includes(memberStyle(one).glyph)).map((one) => one.name);
  const parked = members.filter((one) => memberStyle(one).glyph === "parked").length;
  if (!members.length)
    return (
      <Page title="Nodes" isNow>
        <h1 className="hidden">Nodes</h1>
        <Waiting />
      </Page>
    );
  return (
    <Page title="Nodes" isNow>
      <div className="row wrap">
        <h1 className="say grow">
          {away.length
            ? `${listed(away)} ${away.length === 1 ? "does" : "do"} not respond.`
            : members.length === 1
              ? "The node is online."
              : "All nodes are online."}
        </h1>
        {members.length === 1 && !members[0]?.address && <JoinButton />}
        <AddNodeButton />
      </div>
      <p className="s2 small" style={{ marginBottom: 10 }}>
        {some(members.length, "node")}
        {parked ? `, ${parked} parked` : ""}.{" "}
        {quorum &&
          `${quorum.leader ? `Leader: ${quorum.leader}` : "No leader"}; ${some(quorum.voters.length, "voter")}.`}
      </p>
      {members.length === 2 && members.every(isServer) && (
        <p className="s2 small" style={{ marginBottom: 10 }}>
          Failover needs a third vote. Join any small machine with <code>acpctl node join ADDRESS --witness</code>.
        </p>
      )}
      <div className="scroll" tabIndex={0}>
        <table className="nodes">
          <thead>
            <tr>
              <th>Node</th>
              <th>State</th>
              <th className="r">Systems</th>
              <th className="optional">CPU</th>
              <th className="optional">Memory</th>
              <th className="optional">Roles</th>
              <th className="optional">Address</th>
            </tr>
          </thead>
          <tbody>
            {members.map((member) => {
              const { glyph, word } = memberStyle(member);
              const look = lookOf(member);
              const node = hosts.find((one) => one.uid === member.uid);
              const host = node && statusOf(node);
              const isOn = glyph === "runs" && node && host?.cpus;
              const [memory, cpu] = [hostMemory(node), node?.stats.cpu_percent ?? 0];
              return (
                <tr key={member.uid}>
                  <td>
                    <Link to="/nodes/$name" params={{ name: member.name }} className="row">
                      <Glyph shape={look.glyph} title={look.word} />
                      <b>{member.name}</b>
                      {quorum?.leader === member.name && <span className="s3 small">leader</span>}
                    </Link>
                  </td>
                  <td>
                    {word}
                    {node?.spec.maintenance && `, ${maintenanceWord(node.spec.maintenance)}`}
                    {isOn && node.stats.reboot_needed && <span title={node.stats.reboot_needed}>, reboot needed</span>}{" "}
                    <span className="s3">{member.for_ms && glyph !== "runs" ? span(member.for_ms) : ""}</span>
                  </td>
                  <td className="r num">{node?.runtime.is_witness ? "witness" : (on.get(member.name)?.length ?? 0)}</td>
                  <td className="optional">
                    {isOn && (
                      <span className="row measure">
                        <Bar part={cpu / 100} />
                        <span className="s2 num">
                          {Math.round(cpu)}% of {host.cpus}
                        </span>
                      </span>
                    )}
                  </td>
                  <td className="optional">
                    {isOn && memory && (
                      <span className="row measure">
                        <Bar part={memory.used} />
                        <span className="s2 num">{size(memory.whole)}</span>
                      </span>
                    )}
                  </td>
                  <td className="optional s2">{(member.roles ?? []).join(", ")}</td>
                  <td className="optional num s2">{member.address}</td>
                </tr>
              );
            })}
          </tbody>
        </table>
      </div>
      {members.length > 1 && <FailoverPart />}
      {members.length > 1 && (
        <WhatIf
          key={show}
          change={show}
          set={(change) => void navigate({ to: ".", search: { show: change || undefined } })}
        />
      )}
      {members.length > 1 && <Balance />}
      <Upgrades />
      <Selftest />
      <SupportBundle />
      <LaterSections page="nodes" except={["node", "pipeline", "primary", "project", "proposal", "upgrade"]} />
    </Page>
  );
}
