//! The menu of projects below the name of the cluster.

import { NativeSelect } from "@mantine/core";
import { useNavigate } from "@tanstack/react-router";
import { useProjects } from "../lib/projects";

export function ProjectMenu() {
  const { all, chosen } = useProjects();
  const navigate = useNavigate();
  if (all.length < 2) return null;
  return (
    <NativeSelect
      aria-label="Shown project"
      mb={8}
      value={chosen ?? ""}
      data={[{ value: "", label: "All projects" }, ...all]}
      onChange={({ target }) =>
        void navigate({ to: ".", search: (now: object) => ({ ...now, project: target.value || undefined }) })
      }
    />
  );
}
