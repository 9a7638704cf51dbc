//! The note on the page of a system that runs from its backup.

import { named, type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Bar } from "../../components/basics";
import { listed } from "../../lib/format";
import { isOff } from "../../lib/states";

export function Restoring({ system }: { system: Resource<"system"> }) {
  const jobs = useResources("job")
    .resources.filter((job) => job.state === "running")
    .map(statusOf);
  const percent = jobs.find((job) => job.verb === "backup-restore" && job.object_name === system.name)?.percent;
  const disks = named(system.spec.disks)
    .filter((disk) => disk.restoring)
    .map((disk) => disk.name);
  return (
    <section className="card stack restoring" aria-label="Restore">
      <div className="row">
        <h2 className="box-title grow">{system.name} is being restored from a backup</h2>
        {percent != null && <span className="s2 num">{percent}%</span>}
      </div>
      {percent != null && <Bar part={percent / 100} look="busy" />}
      <p className="s2 small">
        {isOff(system)
          ? "The restore continues when you start the system."
          : `The guest runs while ${disks.length > 1 ? "disks" : "disk"} ${listed(disks)} ${disks.length > 1 ? "are" : "is"} fetched.`}{" "}
        Until the restore is done, the system cannot be migrated, backed up or snapshotted.
      </p>
    </section>
  );
}
