//! Converts the remedies of the server into actions and links.

import { DECLARATIONS } from "../../typegen/dist/verbs";
import { type Action, act } from "../api/action";
import type { Problem, Remedy, RemedyView } from "../api/schema";
import { saveFile } from "./download";
import { listed } from "./format";

const OPERATIONS: Record<string, Pick<Action, "scope" | "isJob"> | undefined> = DECLARATIONS;

/** An operation has a second ID for its path that names a node. */
export const operationOf = ({ operation }: Remedy): string => operation?.replace(/OfNode$/, "") ?? "";

/** Saves the kit of a repository as a file. The tag then ends the reminder in the health report. */
export function downloadKit(name: string): Action {
  const command = `acpctl repository kit ${name} > ${name}.kit`;
  const exported = { ...act("exportKit", "Download recovery kit", { name }), command };
  const body = { notes: { tags: { "kit-exported": "" } } };
  return {
    ...exported,
    onSuccess: (kit) => saveFile(`${name}.kit`, `${JSON.stringify(kit, null, 2)}\n`),
    next: { ...exported, method: "PATCH", path: `/v1/repositories/${name}`, body },
  };
}

/** The request of a call. */
export const actionOf = (remedy: Remedy): Action =>
  operationOf(remedy) === "exportKit"
    ? downloadKit(remedy.path?.split("/").at(-2) ?? "")
    : {
        scope: "admin",
        ...OPERATIONS[operationOf(remedy)],
        label: remedy.label,
        command: remedy.command,
        method: remedy.method as Action["method"],
        path: remedy.path ?? "",
        body: remedy.body ?? undefined,
      };

export interface Target {
  to: string;
  search?: Record<string, string>;
}

const OWN_PAGES: Record<string, string> = {
  system: "/systems",
  node: "/nodes",
  pool: "/storage",
  network: "/network",
  stack: "/applications",
};
const AREAS: Record<string, string> = {
  image: "/storage",
  volume: "/storage",
  device: "/storage",
  backup: "/protection",
  replica: "/protection",
  repository: "/protection",
  source: "/sources",
  upgrade: "/nodes",
};

/** The page that shows an object. */
export function pageOf(kind: string, name: string, node?: string | null): Target {
  if (OWN_PAGES[kind]) return { to: `${OWN_PAGES[kind]}/${encodeURIComponent(name)}` };
  if (kind === "service") return { to: node ? `/nodes/${node}/services/${name}` : "/nodes" };
  if (AREAS[kind]) return { to: AREAS[kind] };
  return { to: kind === "job" ? "/jobs" : `/objects/${kind}`, search: { show: name } };
}

/** The page of a view. */
export function targetOf({ kind, name, node, view }: Remedy): Target {
  const page = pageOf(kind ?? "", name ?? "", node);
  const views: Record<RemedyView, Target> = {
    log: kind === "pipeline" && node ? { to: `/nodes/${node}/pipelines`, search: page.search } : page,
    volumes: page,
    ports: page,
    compose: { to: `/applications/${name}` },
    systems: { to: "/systems", search: { where: `node=${name}` } },
    placement: { ...page, search: { why: "yes" } },
    quorum: { to: "/nodes" },
    roles: { to: "/nodes" },
    connectivity: { to: "/network" },
  };
  return (view && views[view]) || page;
}

/** The remedies of several problems. Equal commands become one remedy, and others with equal labels name their object. */
export function remediesOf(problems: Partial<Pick<Problem, "name" | "node" | "remedies">>[]): Remedy[] {
  const all = problems.flatMap((problem) => (problem.remedies ?? []).map((remedy) => ({ problem, remedy })));
  const hasOneName = problems.every(({ name }) => name === problems[0]?.name);
  return [...Map.groupBy(all, ({ remedy }) => remedy.command).values()].map((same) => {
    const { problem, remedy } = same[0]!;
    const hosts = [...new Set(same.flatMap((one) => one.remedy.node ?? []))];
    hosts.sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
    const isAmbiguous = all.some(
      ({ remedy: other }) => other.label === remedy.label && other.command !== remedy.command,
    );
    const subject = isAmbiguous && (hasOneName ? problem.node : problem.name);
    // The log of a pipeline is on the page of its node.
    const node = remedy.node ?? (remedy.type === "view" ? problem.node : undefined);
    return {
      ...remedy,
      label: subject ? `${remedy.label} (${subject})` : remedy.label,
      node: remedy.type === "host" && hosts.length ? listed(hosts) : node,
    };
  });
}

/** The page that a remedy opens: that of a view, or one that shows the plan, the form or the secret of a call. */
export function linkOf(remedy: Remedy): Target | undefined {
  if (remedy.type === "view") return targetOf(remedy);
  const pages: Record<string, Target> = {
    recoverNode: { to: remedy.path?.replace(/^\/v1|\/recover$/g, "") ?? "" },
    recoverPool: pageOf("pool", remedy.path?.split("/").at(-2) ?? ""),
    createRepository: { to: "/objects/repository", search: { open: "new" } },
    rotateKey: { to: "/access" },
  };
  return pages[operationOf(remedy)];
}
