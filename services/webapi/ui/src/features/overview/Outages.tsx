//! Replaces the health report while no monitor answers. It only lists nodes and systems that are down.

import { Link } from "@tanstack/react-router";
import { start } from "../../api/actions";
import type { Resource } from "../../api/resource";
import type { Node } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Glyph } from "../../components/Glyph";
import { Some } from "../../lib/format";
import { memberStyle, silentNodes, systemStyle } from "../../lib/states";

const LISTED = 8;

export function Outages({ systems, members }: { systems: Resource<"system">[]; members: Node[] }) {
  const silent = silentNodes(members);
  const nodes = members.filter((one) => ["down", "unknown"].includes(memberStyle(one).glyph));
  const down = systems.filter((one) => systemStyle(one, silent).glyph === "down");
  const summary = [
    nodes.length > 0 && `${Some(nodes.length, "node does", "nodes do")} not respond.`,
    down.length > 0 && `${Some(down.length, "system is", "systems are")} down but should be running.`,
  ];
  return (
    <section aria-label="Health">
      <h1 className="say">{summary.filter(Boolean).join(" ") || "No node or system is down."}</h1>
      <p className="s2 small">No monitor has answered, so other problems are not listed.</p>
      <ul className="lines bill">
        {nodes.slice(0, LISTED).map(({ uid, name, liveness }) => (
          <li key={uid}>
            <Glyph shape="down" size={13} title="down" />
            <Link to="/nodes/$name" params={{ name }} className="grow ell">
              <b>{name}</b> does not respond <span className="s3">{liveness?.evidence}</span>
            </Link>
          </li>
        ))}
        {down.slice(0, LISTED).map(({ uid, name, reason }) => (
          <li key={uid}>
            <Glyph shape="down" size={13} title="down" />
            <Link to="/systems/$name" params={{ name }} className="grow ell">
              <b>{name}</b> is down but should be running <span className="s3">{reason}</span>
            </Link>
            <ActionButton action={start(name)} look="s pri" />
          </li>
        ))}
      </ul>
    </section>
  );
}
