//! Projects, with the use of their quotas.

import { Link } from "@tanstack/react-router";
import { may } from "../../api/action";
import { useConnection } from "../../api/live";
import { useResources } from "../../api/resources";
import { Page } from "../../app/Page";
import { Bar, Failed, Waiting } from "../../components/basics";
import { count, size } from "../../lib/format";
import { NewButton, ObjectActions } from "./actions";

const QUOTAS = [
  ["Systems", "systems", count],
  ["CPUs", "cpus", count],
  ["Memory", "memory_bytes", size],
  ["Disk", "disk_bytes", size],
] as const;
/** The share of a quota above which its bar warns. */
const NEARLY_FULL = 0.9;

export function ProjectsPage() {
  const { resources, ready, error, retry } = useResources("project");
  const isAdmin = may(useConnection().identity?.scope, "admin");
  return (
    <Page title="Projects" isNow>
      <div className="row">
        <h1 className="say grow">Projects</h1>
        {isAdmin && <NewButton kind="project" />}
      </div>
      <p className="s2">A project holds the objects of one team. Its quotas count all systems, running or not.</p>
      {!ready && (error ? <Failed error={error} retry={retry} /> : <Waiting />)}
      {ready && !resources.length && <p className="nothing">No projects yet.</p>}
      {resources.map((project) => (
        <section key={project.uid} className="sec" aria-label={project.name}>
          <div className="row">
            <Link to="/objects/$kind" params={{ kind: "project" }} search={{ show: project.name }} className="grow ell">
              <h2 className="box-title">{project.name}</h2>
            </Link>
            {isAdmin && <ObjectActions resource={project} />}
          </div>
          <div className="quotas">
            {QUOTAS.map(([title, field, show]) => {
              const [used, quota] = [project.stats[field] ?? 0, project.spec[field]];
              const part = quota ? used / quota : 1;
              return (
                <div key={field} className="meter">
                  <div>
                    <span className="s3">{title}</span> {show(used)}
                    {typeof quota === "number" ? ` of ${show(quota)}` : ", no limit"}
                  </div>
                  {typeof quota === "number" && <Bar part={part} look={part > NEARLY_FULL ? "warn" : ""} />}
                </div>
              );
            })}
          </div>
        </section>
      ))}
    </Page>
  );
}
