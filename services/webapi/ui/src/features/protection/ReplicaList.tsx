//! Replicas: their age, the last error, and the buttons to sync, delete and promote them.

import { IconCopy, IconPlayerPlay, IconRefresh } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { may } from "../../api/action";
import * as actions from "../../api/actions";
import { useConnection, useMembers, useQuorum } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { QuorumStatus } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Age, Head, NodeLink, Said, SystemLink } from "../../components/basics";
import { Effect } from "../../components/Effect";
import { Glyph } from "../../components/Glyph";
import { ask, FormButton, More, type Question, YES_NO } from "../../forms/FormDialog";
import { count, listed, moment, size, span, upper, when } from "../../lib/format";
import { silentNodes } from "../../lib/states";
import { canPromote, isReplicaOf, type SystemReplica, toReplica } from "./replicas";
import { useCopies } from "./SystemBackups";

export const useReplicas = (): SystemReplica[] => useResources("replica").resources.map(toReplica);

function promotion(
  { node, taken = 0, restorePoint }: SystemReplica,
  system: Resource<"system">,
  quorum?: QuorumStatus,
): Question {
  const [{ name }, home] = [system, nodeOf(system)];
  const voters = quorum?.degraded ? quorum.voters.map((one) => one.name).filter((one) => one !== quorum.node) : [];
  const lost = [...new Set([home, ...voters])];
  const areOff = `${listed(lost)} ${lost.length > 1 ? "are" : "is"} powered off`;
  return ask({
    title: "Promote replica",
    danger: true,
    about: (
      <ul className="effects">
        <Effect icon={IconPlayerPlay} title={`${name} starts on ${node}`}>
          from its replica, which is {span(Date.now() - taken)} old
        </Effect>
        {voters.length > 0 && (
          <Effect title={`${quorum?.node || "This node"} becomes the only voter`}>
            changes of the configuration that it has not received are lost
          </Effect>
        )}
        <Effect title="Later changes are lost">
          everything written since {moment(taken)}, and the snapshots that the replica lacks
        </Effect>
        <Effect title={`If ${home} is still running, ${name} runs twice`}>
          ACP cannot tell whether {home} is off, or has only lost its connection
        </Effect>
        <Effect icon={IconRefresh} title={`When ${home} returns, it does not start ${name}`}>
          it keeps the old disks under new names, so that you can look at the lost changes
        </Effect>
      </ul>
    ),
    fields: { off: { label: `I confirm that ${areOff}`, choices: YES_NO, value: "no" } },
    make: ({ off }) =>
      off === "yes" ? actions.promote(node, name, restorePoint, lost) : `Check that ${areOff}, and confirm it.`,
  });
}

/** `system`: absent if it was deleted. `look`: replaces the look of the buttons, on a page that has another primary button. */
export function ReplicaActions({
  replica,
  system,
  look,
}: {
  replica: SystemReplica;
  system?: Resource<"system">;
  look?: string;
}) {
  const silent = silentNodes(useMembers());
  const quorum = useQuorum();
  const mayWrite = may(useConnection().identity?.scope, "write");
  const name = system?.name ?? replica.system;
  const down = [system && nodeOf(system), replica.node].find((node) => node && silent.has(node));
  const deletion: Question = {
    title: "Delete replica",
    about: `${replica.node} deletes its copy of ${name}, which cannot fail over to it any more. A schedule that includes the system creates the replica again.`,
    make: () => (down ? `${down} does not respond.` : actions.deleteReplica(replica.node, name, !system)),
    danger: true,
  };
  if (!mayWrite) return null;
  return (
    <>
      {system && canPromote(replica, system, silent) ? (
        <FormButton question={promotion(replica, system, quorum)} look={look ?? "s pri"}>
          Promote
        </FormButton>
      ) : (
        system &&
        system.spec.type !== "container" && (
          <ActionButton
            action={actions.syncReplica(replica.node, name)}
            look={look ?? "s"}
            not={down && `${down} does not respond.`}
          />
        )
      )}
      <More look="quiet s" questions={[deletion]} />
    </>
  );
}

/** Says what happens to a pinned system whose node does not respond, and offers its newest replica. */
export function NodeDown({ system }: { system: Resource<"system"> }) {
  const silent = silentNodes(useMembers());
  const quorum = useQuorum();
  const mayAdminister = may(useConnection().identity?.scope, "admin");
  const usable = useReplicas().filter((one) => isReplicaOf(one, system) && canPromote(one, system, silent));
  const [newest] = usable.sort((a, b) => (b.taken ?? 0) - (a.taken ?? 0));
  const hasBackup = useCopies()?.some((one) => one.system === system.name && !one.from && one.count);
  if (!silent.has(nodeOf(system)) || system.spec.floating) return null;
  return (
    <ul className="notes">
      <li className="row wrap">
        <Glyph shape="warn" />
        <span className="grow">
          <b>
            Node <NodeLink name={nodeOf(system)} /> does not respond.
          </b>{" "}
          {system.name} may still be running there, and does not start on another node by itself.
          {newest && (
            <>
              {" "}
              It has a replica on <ReplicaAge replica={newest} />. Before you start from the replica, make sure that the
              node is powered off. <b>Everything written since {newest.taken ? when(newest.taken) : "then"} is lost.</b>
            </>
          )}
        </span>
        {newest && mayAdminister && (
          <FormButton question={promotion(newest, system, quorum)} look="s pri">
            Start from replica
          </FormButton>
        )}
        {hasBackup && (
          <Link to="/protection" search={{ show: system.name }} className="btn s">
            Restore from backup
          </Link>
        )}
      </li>
    </ul>
  );
}

export const ReplicaAge = ({ replica: { node, taken } }: { replica: SystemReplica }) => (
  <>
    {node}, {taken ? <Age since={taken} after=" old" /> : "no copy yet"}
  </>
);

export const ReplicaProblem = ({ replica: { error, obsolete } }: { replica: SystemReplica }) =>
  (error || obsolete) && (
    <small className="small warn wrapped">
      <Said text={error ? `The last transfer failed: ${error}` : upper(obsolete)} />
    </small>
  );

/** Replicas that are listed. The page of a system shows all of its own. */
const LISTED = 20;

/** All replicas: first those that can be promoted, then those with a problem. */
export function Replicas({ replicas, systems }: { replicas: SystemReplica[]; systems: Resource<"system">[] }) {
  const silent = silentNodes(useMembers());
  if (!replicas.length) return null;
  const rows = replicas.map((replica) => {
    const system = systems.find((one) => isReplicaOf(replica, one));
    return {
      replica,
      system,
      rank: system && canPromote(replica, system, silent) ? 2 : Number(!!(replica.error || replica.obsolete)),
    };
  });
  return (
    <section className="sec">
      <Head title="Replicas" beside="recent copies on other nodes" />
      <ul className="lines replicas">
        {rows
          .sort((a, b) => b.rank - a.rank)
          .slice(0, LISTED)
          .map(({ replica, system, rank }) => (
            <li key={replica.name + replica.systemUid} className="row roomy">
              {rank ? (
                <Glyph shape="warn" size={16} title="needs attention" />
              ) : (
                <IconCopy size={16} stroke={1.75} className="icon s3" />
              )}
              <span className="grow">
                {system ? <SystemLink name={system.name} /> : <b>{replica.system}</b>}{" "}
                <span className="s2">
                  on <ReplicaAge replica={replica} />
                </span>
                {system && silent.has(nodeOf(system)) && (
                  <small className="small warn">Its node {nodeOf(system)} does not respond.</small>
                )}
                <ReplicaProblem replica={replica} />
              </span>
              <span className="s3 small num optional">{size(replica.bytes)}</span>
              <ReplicaActions replica={replica} system={system} />
            </li>
          ))}
      </ul>
      {rows.length > LISTED && (
        <p className="s3 small">and {count(rows.length - LISTED)} more, on the pages of their systems</p>
      )}
    </section>
  );
}
