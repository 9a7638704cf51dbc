//! Draining and parking a node: where its systems go, which ones stay, and why.

import { drain, park, undrain } from "../../api/actions";
import { useApi } from "../../api/client";
import { useQuorum } from "../../api/live";
import { nodeOf } from "../../api/resource";
import { useResources, useResourcesAt } from "../../api/resources";
import type { Node, PlannedMove } from "../../api/schema";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Bar, SystemLink, Waiting } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Glyph } from "../../components/Glyph";
import { listed, some, upper } from "../../lib/format";
import { hostMemory } from "../../lib/memory";
import { spread } from "../systems";

/** Systems that stay and are listed with their reasons. */
const LISTED = 6;
const AT_WORK = "The systems are being moved. This continues if you close the page.";
const ABOUT =
  "Draining moves the systems to other nodes. Parking then marks the node as switched off on purpose, so that no " +
  "alarms are raised. This is the plan; nothing has happened yet.";

export function Park({ member: { name, uid }, close }: { member: Node; close: () => void }) {
  const here = useResourcesAt("system").resources.filter((one) => nodeOf(one) === name);
  const isDrained = useResources("node").resources.find((one) => one.uid === uid)?.spec.maintenance?.action === "drain";
  const { data, error } = useApi(
    isDrained ? "/v1/nodes/{node}/drain" : "/v1/nodes/{node}/drain-plan",
    { node: name },
    { refetchInterval: 3_000 },
  );
  const votes = useQuorum()?.voters.some((one) => one.name === name);
  const [migrations, unmovable] = [data?.migrations ?? [], data?.unmovable ?? []];
  // Until the plan is there, it is unknown which button comes first.
  const isWaiting = here.length > 0 && !data && !error;
  const isAtWork = isDrained && migrations.length > 0;
  return (
    <Panel title={`Drain ${name}`} close={close} plan>
      <p className="s2">{isAtWork ? AT_WORK : ABOUT}</p>
      {isWaiting && <Waiting rows={4} />}
      <ul className="lines">
        {migrations.length > 0 && (
          <Line
            number={migrations.length}
            what={isDrained ? "still to be moved" : migrations.length === 1 ? "system to move" : "systems to move"}
            why="running guests are migrated live"
          >
            <Spread migrations={migrations} />
          </Line>
        )}
        {unmovable.length > 0 && (
          <Line
            number={unmovable.length}
            what={unmovable.length === 1 ? "system cannot be moved" : "systems cannot be moved"}
            why="shut down before you switch the node off"
            isWarning
          >
            {unmovable.slice(0, LISTED).map(({ system, reason }) => (
              <small key={system} className="s2 small">
                {reason.startsWith(`${system} `) ? (
                  reason
                ) : (
                  <>
                    <b>{system}</b>: {reason}
                  </>
                )}
              </small>
            ))}
            {unmovable.length > LISTED && (
              <small className="s3 small">and {listed(unmovable.slice(LISTED).map((one) => one.system))}</small>
            )}
          </Line>
        )}
        {!here.length && <Line number={0} what="systems on this node" why="nothing is interrupted" />}
        {votes && <Line number={1} what="voter" why="another node takes its place, if there is one" />}
      </ul>
      {!!error && <p className="warn">The plan is not available: {upper(String((error as Error).message))}</p>}
      {!isWaiting && (
        <div className="panel-foot stack">
          <Cmd text={(migrations.length && !isDrained ? drain(name) : park(name)).command} />
          <div className="row wrap">
            {migrations.length > 0 && !isDrained && (
              <ActionButton
                action={drain(name)}
                look="pri"
                label={`Drain node: move ${some(migrations.length, "system")}`}
              />
            )}
            <ActionButton
              action={park(name)}
              look={migrations.length ? "" : "pri"}
              label={`Park ${name}`}
              not={isAtWork ? "Systems are still being moved." : undefined}
              done={close}
            />
          </div>
        </div>
      )}
    </Panel>
  );
}

function Line({
  number,
  what,
  why,
  isWarning,
  children,
}: {
  number: number;
  what: string;
  why: string;
  isWarning?: boolean;
  children?: React.ReactNode;
}) {
  return (
    <li className="plan-row">
      <span className={isWarning ? "state num warn" : "state num"}>{number}</span>
      <span className="grow">
        {isWarning && <Glyph shape="warn" />} <b>{what}</b>
        <small className="s2 small">{why}</small>
        {children}
      </span>
    </li>
  );
}

/** How many go to each node, and how full its memory is now. */
function Spread({ migrations }: { migrations: PlannedMove[] }) {
  const nodes = useResources("node").resources;
  const counts = new Map<string, number>();
  for (const { to } of migrations) counts.set(to, (counts.get(to) ?? 0) + 1);
  return (
    <>
      {[...counts]
        .sort((a, b) => b[1] - a[1])
        .map(([to, count]) => {
          const memory = hostMemory(nodes.find((one) => one.name === to));
          return (
            <span key={to} className="spread">
              <b>{to}</b>
              <span className="s2 num">+{count}</span>
              {memory && <Bar part={memory.used} />}
            </span>
          );
        })}
    </>
  );
}

/** Progress of a drain, on the page of the node. */
export function Drained({ name }: { name: string }) {
  const { migrations = [], unmovable = [] } =
    useApi("/v1/nodes/{node}/drain", { node: name }, { refetchInterval: 2_000 }).data ?? {};
  return (
    <div className="card stack" style={{ marginBottom: 14 }}>
      <div className="row wrap">
        <span className="grow">
          <b>Drained</b>{" "}
          <span className="s2">
            {migrations.length
              ? `${some(migrations.length, "system is", "systems are")} being moved: ${spread(migrations)}`
              : "No systems are placed on this node."}
          </span>
        </span>
        <ActionButton action={undrain(name)} />
      </div>
      {unmovable.slice(0, LISTED).map(({ system, reason }) => (
        <p key={system} className="warn small wrapped">
          <SystemLink name={system} /> stays: {reason}
        </p>
      ))}
      {unmovable.length > LISTED && <p className="s3 small">and {unmovable.length - LISTED} more stay</p>}
    </div>
  );
}
