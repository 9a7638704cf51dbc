//! The protection of a system on its page: failover, replicas, backups and snapshots.

import { Link } from "@tanstack/react-router";
import { Fragment } from "react";
import { useServers } from "../../api/live";
import { nodeOf, type Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Head, Said, Time } from "../../components/basics";
import { FormButton } from "../../forms/FormDialog";
import { upper } from "../../lib/format";
import { hasVolumes, isRestoring } from "../../lib/states";
import { placing } from "../systems";
import { type Destination, destinationsOf } from "./backups";
import { MirrorRow } from "./Mirror";
import { ReplicaActions, ReplicaAge, ReplicaProblem, useReplicas } from "./ReplicaList";
import { replicasOf } from "./replicas";
import { NewestSnapshots, useSnapshots } from "./Snapshots";
import { BackUpNow, useCopies } from "./SystemBackups";
import { backupSchedules, often } from "./schedule";

export function Protection({ system }: { system: Resource<"system"> }) {
  const { name, spec } = system;
  const members = useServers();
  const { resources: repositories, ready } = useResources("repository");
  const snapshots = useSnapshots(name);
  const replicas = replicasOf(useReplicas(), system);
  const copies = useCopies()?.filter((one) => one.system === name && !one.from) ?? [];
  const destinations = destinationsOf(
    system,
    backupSchedules(useResources("schedule").resources)(system),
    copies,
    repositories,
  );
  if (!hasVolumes(system) && spec.type === "container" && !copies.length && !snapshots?.length)
    return (
      <section className="sec">
        <Head title="Protection" />
        <p className="s2 small">
          Snapshots and backups contain only disks, and this container has none. To include everything that it writes,
          add a disk at /.
        </p>
      </section>
    );
  return (
    <section className="sec">
      <Head
        title="Protection"
        more={
          <Link to="/systems/$name/snapshots" params={{ name }}>
            all restore points
          </Link>
        }
      />
      <dl className="facts safety">
        {members.length > 1 && spec.type !== "container" && (
          <>
            <dt>Failover</dt>
            <dd className="row">
              <span className="grow">
                {spec.floating
                  ? "restarts on another node"
                  : replicas.some((one) => one.taken)
                    ? "manual, from a replica"
                    : `none, waits for ${nodeOf(system)}`}
              </span>
              <FormButton question={placing(system)} look="quiet s" />
            </dd>
          </>
        )}
        <MirrorRow system={system} />
        {replicas.map((replica) => (
          <Fragment key={replica.name}>
            <dt>Replica</dt>
            <dd className="row">
              <span className="grow">
                <ReplicaAge replica={replica} />
                <ReplicaProblem replica={replica} />
              </span>
              <ReplicaActions replica={replica} system={system} look="quiet s" />
            </dd>
          </Fragment>
        ))}
        {ready && (
          <>
            <dt>Backup</dt>
            <dd className="row">
              <span className="grow">
                {destinations.map((one) => (
                  <Stored key={one.repository} {...one} />
                ))}
                {!destinations.length && (
                  <>none yet {repositories.length > 0 && <small className="small s3">no schedule</small>}</>
                )}
              </span>
              {repositories.length ? (
                !isRestoring(system) && <BackUpNow name={name} repositories={repositories} look="quiet s" />
              ) : (
                <Link to="/protection" className="btn quiet s">
                  Set up
                </Link>
              )}
            </dd>
          </>
        )}
        {snapshots && (
          <>
            <dt>Snapshots</dt>
            <dd>
              {snapshots.length ? (
                <NewestSnapshots system={system} all={snapshots} />
              ) : (
                <span className="row">none yet</span>
              )}
            </dd>
          </>
        )}
      </dl>
    </section>
  );
}

/** The newest backup in one repository, with the schedule and the failure of that same repository. */
const Stored = ({ repository, schedule, copies, failure }: Destination) => (
  <span className="destination">
    {copies?.taken ? <Time ms={copies.taken} /> : "none"} in {repository}
    <small className="small s3">
      {schedule ? `${often(schedule.spec.every_s)}, schedule ${schedule.name}` : "no schedule"}
    </small>
    {failure && (
      <small className="small warn wrapped">
        <Said text={upper(failure)} />
      </small>
    )}
  </span>
);
