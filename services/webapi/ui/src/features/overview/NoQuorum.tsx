//! The overview without a quorum: what still works, what does not, and which voters are missing.

import { IconCheck, IconClock } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useHeard } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import type { Node, QuorumStatus } from "../../api/schema";
import { Head } from "../../components/basics";
import { Glyph, Ring } from "../../components/Glyph";
import { listed, some, span } from "../../lib/format";
import { memberStyle, silentNodes } from "../../lib/states";
import { Replicas, useReplicas } from "../protection";
import { SystemMap } from "./SystemMap";

const WORKS = ["Starting and stopping systems", "Consoles and logs", "Viewing everything, with its age"];
const WAITS = ["Creating and changing systems, pools and networks", "Adding and removing nodes", "API keys and roles"];

const needed = (quorum: QuorumStatus): number => Math.floor(quorum.voters.length / 2) + 1;

export function NoQuorumBanner({ quorum }: { quorum: QuorumStatus }) {
  const heard = useHeard();
  const here = quorum.voters.filter((_, at) => heard[at]).map((voter) => voter.name);
  const silent = quorum.voters.filter((_, at) => !heard[at]).map((voter) => voter.contact_age_ms ?? 0);
  const longest = Math.max(0, ...silent);
  return (
    <div className="banner big" role="status">
      <Ring heard={heard} size={58} />
      <div className="grow">
        <h1>No quorum. Systems keep running.</h1>
        <p className="s2">
          {here.length ? `${listed(here)} cannot reach the other voters` : "This node cannot reach any voter"}
          {longest ? ` for ${span(longest)}` : ""}. The configuration cannot be changed until{" "}
          {needed(quorum) - here.length === 1 ? "one more voter is" : `${needed(quorum) - here.length} more voters are`}{" "}
          back.
        </p>
      </div>
    </div>
  );
}

export function NoQuorum({
  quorum,
  systems,
  members,
}: {
  quorum: QuorumStatus;
  systems: Resource<"system">[];
  members: Node[];
}) {
  const heard = useHeard();
  const silent = silentNodes(members);
  const replicas = useReplicas();
  const on = Map.groupBy(systems, nodeOf);
  const list = (title: string, lines: string[], Icon: typeof IconCheck, colour: string) => (
    <section>
      <Head title={title} />
      <ul>
        {lines.map((line) => (
          <li key={line} className="row" style={{ height: 29 }}>
            <Icon size={16} stroke={1.75} className={colour} />
            {line}
          </li>
        ))}
      </ul>
    </section>
  );
  return (
    <div className="columns">
      <div>
        <div className="columns even">
          {list(
            `Available on ${listed(quorum.voters.filter((_, at) => heard[at]).map((voter) => voter.name)) || "this node"}`,
            WORKS,
            IconCheck,
            "ok",
          )}
          {list("Not available without a quorum", WAITS, IconClock, "s3")}
        </div>
        <Replicas replicas={replicas} systems={systems} />
        <section className="sec">
          <Head title="Systems by node" />
          <div className="maps">
            {members.map((member) => {
              const here = on.get(member.name) ?? [];
              const { glyph, word } = memberStyle(member);
              return (
                <div key={member.uid}>
                  <Link to="/nodes/$name" params={{ name: member.name }} className="row map-head">
                    <Glyph shape={glyph} title={word} />
                    <b>{member.name}</b>
                    <span className="s3 small end">
                      {glyph === "runs" ? "now" : `${word.toLowerCase()} ${member.for_ms ? span(member.for_ms) : ""}`}
                    </span>
                  </Link>
                  {glyph === "runs" ? (
                    <SystemMap systems={here} silent={silent} total={systems.length} />
                  ) : (
                    <div className="hatched">{some(here.length, "system")}</div>
                  )}
                </div>
              );
            })}
          </div>
        </section>
      </div>
      <section>
        <Head title="Voters" more={`${needed(quorum)} of ${quorum.voters.length} required`} />
        <ul className="lines">
          {quorum.voters.map((voter, at) => (
            <li key={voter.uid} className="row" style={{ height: 34 }}>
              <Glyph shape={heard[at] ? "runs" : "unknown"} />
              <b style={{ width: 60 }}>{voter.name}</b>
              <span className="s2">
                {voter.name === quorum.node ? "this node" : heard[at] ? "connected" : "not responding"}
              </span>
              <span className="s3 small end">
                {voter.name === quorum.node
                  ? `entry ${quorum.applied}`
                  : voter.contact_age_ms != null
                    ? `${span(voter.contact_age_ms)} ago`
                    : ""}
              </span>
            </li>
          ))}
        </ul>
        <p className="s3 small" style={{ marginTop: 12 }}>
          {quorum.degraded}
        </p>
        <div className="card stack" style={{ marginTop: 20 }}>
          <h2 className="box-title">Check the connections</h2>
          <p className="s2">
            Check the links between the nodes first. <Link to="/network">Network</Link> shows every pair of nodes, and
            so does this command:
          </p>
          <code className="cmd">acpctl network doctor</code>
        </div>
      </section>
    </div>
  );
}
