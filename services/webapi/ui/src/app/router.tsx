//! The URLs of all pages. A URL contains everything that is shown: filter, row, tab, and with `?at=` the past.

import { createRootRoute, createRoute, createRouter, retainSearchParams } from "@tanstack/react-router";
import { Failed, Waiting } from "../components/basics";
import { onDemand } from "../components/ErrorBoundary";
import { AlarmsPage } from "../features/alarms/AlarmsPage";
import { EventsPage } from "../features/events/EventsPage";
import { JobsPage } from "../features/events/JobsPage";
import { NodePage } from "../features/nodes/NodePage";
import { NodesPage } from "../features/nodes/NodesPage";
import { OverviewPage } from "../features/overview/OverviewPage";
import { ConsolePage } from "../features/systems/ConsolePage";
import { SystemPage } from "../features/systems/SystemPage";
import { SystemsPage } from "../features/systems/SystemsPage";
import { Frame } from "./Frame";
import { Page } from "./Page";

export interface Search {
  at?: number;
  /** The project whose systems and applications are shown; absent: all. */
  project?: string;
  where?: string;
  group?: "node" | "tag" | "flat";
  /** `screens`: the systems as tiles with their screens. */
  view?: "screens";
  show?: string;
  /** The id of the backup that the plan of a restore shows. */
  restore?: string;
  /** A column of the list, like `name`; with `-` before it, descending. */
  sort?: string;
  of?: string;
  by?: string;
  /** Two nodes, and what is shown of the way between them. */
  pair?: string;
  way?: string;
  /** How far back charts go. */
  last?: string;
  /** `screen`: the screen of a system instead of its serial console; `program`: the program of a container instead of commands. */
  console?: "screen" | "program";
  /** The node whose failure the overview simulates. */
  lose?: string;
  /** Whether the dialog that imports a virtual machine is open. */
  import?: string;
  /** Whether the placement of a system is explained. */
  why?: string;
  /** The dialog that is open: `new`, or the ID of an operation. */
  open?: string;
  /** For a monitor on a wall: no buttons, and twice as large. */
  wall?: string;
}

const text = (value: unknown): string | undefined =>
  (typeof value === "string" || typeof value === "number" ? String(value) : undefined) || undefined;

function read(search: Record<string, unknown>): Search {
  const at = Number(search.at);
  return {
    at: Number.isInteger(at) && at > 0 ? at : undefined,
    project: text(search.project),
    where: text(search.where),
    group: search.group === "flat" || search.group === "tag" ? search.group : undefined,
    view: search.view === "screens" ? "screens" : undefined,
    show: text(search.show),
    restore: text(search.restore),
    sort: text(search.sort),
    of: text(search.of),
    by: text(search.by),
    pair: text(search.pair),
    way: text(search.way),
    last: text(search.last),
    lose: text(search.lose),
    import: text(search.import),
    why: text(search.why),
    open: text(search.open),
    console: search.console === "screen" || search.console === "program" ? search.console : undefined,
    wall: search.wall === undefined ? undefined : "yes",
  };
}

const root = createRootRoute({
  component: Frame,
  validateSearch: read,
  search: { middlewares: [retainSearchParams<Search>(["at", "wall", "project"])] },
  notFoundComponent: () => (
    <Page title="Page not found">
      <p className="nothing">There is no page with this address.</p>
    </Page>
  ),
});

const page = <const Path extends string>(path: Path, component: () => React.ReactNode) =>
  createRoute({ getParentRoute: () => root, path, component });

/** A page that is loaded when it is first opened, so that the first load stays small. */
function later(title: string, load: () => Promise<() => React.ReactNode>) {
  const Content = onDemand<object>(() => load().then((page) => ({ default: page })));
  const fallback = (
    <Page title={title}>
      <Waiting rows={8} />
    </Page>
  );
  return () => <Content fallback={fallback} />;
}
const AccessPage = later("Access", () => import("../features/access/AccessPage").then((pages) => pages.AccessPage));
const AccountPage = later("Your account", () =>
  import("../features/access/AccountPage").then((pages) => pages.AccountPage),
);
const DevicePage = later("Device sign-in", () =>
  import("../features/access/DevicePage").then((pages) => pages.DevicePage),
);
const NetworkPage = later("Network", () =>
  import("../features/network/NetworkPage").then((pages) => pages.NetworkPage),
);
const StoragePage = later("Storage", () =>
  import("../features/storage/StoragePage").then((pages) => pages.StoragePage),
);
const PipelinesPage = later("Pipelines", () =>
  import("../features/nodes/PipelinesPage").then((pages) => pages.PipelinesPage),
);
const SourcesPage = later("Sources", () => import("../features/nodes/SourcesPage").then((pages) => pages.SourcesPage));
const ChangesPage = later("Your changes as a script", () => import("./ChangesPage").then((pages) => pages.ChangesPage));
const ProtectionPage = later("Protection", () =>
  import("../features/protection/ProtectionPage").then((pages) => pages.ProtectionPage),
);
const SnapshotsPage = later("Snapshots", () =>
  import("../features/protection/SnapshotsPage").then((pages) => pages.SnapshotsPage),
);
const ApplicationsPage = later("Applications", () =>
  import("../features/stacks/ApplicationsPage").then((pages) => pages.ApplicationsPage),
);
const TrashPage = later("Recycle bin", () => import("../features/trash/TrashPage").then((pages) => pages.TrashPage));
const ObjectsPage = later("All objects", () =>
  import("../features/objects/ObjectsPage").then((pages) => pages.ObjectsPage),
);
const ResourcePage = later("Objects", () =>
  import("../features/objects/ResourcePage").then((pages) => pages.ResourcePage),
);

const ProjectsPage = later("Projects", () =>
  import("../features/objects/ProjectsPage").then((pages) => pages.ProjectsPage),
);
const ProposalsPage = later("Proposals", () =>
  import("../features/objects/ProposalsPage").then((pages) => pages.ProposalsPage),
);

const routes = root.addChildren([
  page("/", OverviewPage),
  page("/systems", SystemsPage),
  page("/systems/new", SystemsPage),
  page("/systems/$name", SystemPage),
  page("/systems/$name/move", SystemPage),
  page("/systems/$name/console", ConsolePage),
  page("/systems/$name/snapshots", SnapshotsPage),
  page("/applications", ApplicationsPage),
  page("/applications/$name", ApplicationsPage),
  page("/trash", TrashPage),
  page("/protection", ProtectionPage),
  page("/nodes", NodesPage),
  page("/nodes/$name", NodePage),
  page("/nodes/$name/park", NodePage),
  page("/nodes/$name/pipelines", PipelinesPage),
  page("/nodes/$name/services/$unit", NodePage),
  page("/storage", StoragePage),
  page("/storage/$name", StoragePage),
  page("/network", NetworkPage),
  page("/network/$name", NetworkPage),
  page("/objects", ObjectsPage),
  page("/objects/$kind", ResourcePage),
  page("/events", EventsPage),
  page("/jobs", JobsPage),
  page("/sources", SourcesPage),
  page("/changes", ChangesPage),
  page("/alarms", AlarmsPage),
  page("/access", AccessPage),
  page("/projects", ProjectsPage),
  page("/proposals", ProposalsPage),
  page("/account", AccountPage),
  page("/device", DevicePage),
]);

export const router = createRouter({
  routeTree: routes,
  defaultPreload: false,
  // The frame stays, and so do all other pages.
  defaultErrorComponent: ({ error, reset }) => (
    <Page title="Page failed">
      <Failed error={error} retry={reset} />
    </Page>
  ),
  // Addresses are read and typed by people: `?where=state=running&at=17` and no JSON.
  parseSearch: (search) => Object.fromEntries(new URLSearchParams(search)),
  stringifySearch: (search) => {
    const words = new URLSearchParams();
    for (const [key, value] of Object.entries(search))
      if (value !== undefined && value !== "") words.set(key, String(value));
    const written = words
      .toString()
      .replaceAll("%3D", "=")
      .replaceAll("%2C", ",")
      .replaceAll("%2F", "/")
      .replaceAll("%40", "@");
    return written ? `?${written}` : "";
  },
});

declare module "@tanstack/react-router" {
  interface Register {
    router: typeof router;
  }
}
