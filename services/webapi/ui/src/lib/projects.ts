//! The project that the pages show, and in which new objects are created. It is `?project=` in the URL.

import { useSearch } from "@tanstack/react-router";
import { useMemo } from "react";
import { useConnection } from "../api/live";
import { useResources } from "../api/resources";
import { isTenant } from "../api/rights";

const DEFAULT = "default";

/** Returns the full name of an object of a project. */
export const qualified = (name: string, project = DEFAULT): string =>
  project === DEFAULT || name.endsWith(`.${project}`) ? name : `${name}.${project}`;

/** `chosen`: that of the menu; absent: all are shown. `usual`: the project of a new object. */
export function useProjects() {
  const { identity } = useConnection();
  const { resources } = useResources("project");
  const { project } = useSearch({ strict: false }) as { project?: string };
  const own = Object.keys(identity?.rights?.projects ?? {});
  const all = isTenant(identity) ? own : [DEFAULT, ...resources.map(({ name }) => name)];
  const chosen = all.find((one) => one === project);
  return { all, chosen, usual: chosen ?? all[0] ?? DEFAULT, resources };
}

/** Keeps the objects of the chosen project. */
export function useInProject<One extends { name: string }>(objects: One[]): One[] {
  const { chosen, resources } = useProjects();
  return useMemo(() => {
    const projectOf = (name: string) => resources.find((one) => name.endsWith(`.${one.name}`))?.name ?? DEFAULT;
    return chosen ? objects.filter(({ name }) => projectOf(name) === chosen) : objects;
  }, [objects, chosen, resources]);
}
