//! The field Project of a guided flow, and its quota. Both are invisible until there are two projects.

import { IconFolders } from "@tabler/icons-react";
import { Effect } from "../components/Effect";
import { count, size } from "../lib/format";
import { qualified, useProjects } from "../lib/projects";
import { choiceField } from "./flow";

const QUOTAS = [
  ["systems", "systems", count],
  ["cpus", "CPUs", count],
  ["memory_bytes", "memory", size],
  ["disk_bytes", "disk", size],
] as const;

export function useProjectField() {
  const { all, usual, resources } = useProjects();
  const quota = (name = usual) => {
    const project = resources.find((one) => one.name === name);
    const limits = QUOTAS.flatMap(([field, title, show]) => {
      const most = project?.spec[field];
      return typeof most === "number" ? `${title} ${show(project?.stats[field] ?? 0)} of ${show(most)}` : [];
    });
    return (
      project && (
        <Effect icon={IconFolders} title={`In project ${name}`}>
          {limits.join(", ") || "it has no quota"}
        </Effect>
      )
    );
  };
  return {
    fields: all.length > 1 ? [choiceField("project", "Project", all, usual)] : [],
    fullName: (name: string, project = usual) => qualified(name, project),
    quota,
  };
}
