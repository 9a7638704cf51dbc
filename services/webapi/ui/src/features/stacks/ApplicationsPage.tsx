//! The list of applications, and the page of one. An application is a stack.

import { Link, useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { type Action, act } from "../../api/action";
import { OPERATIONS } from "../../api/document";
import { useMembers } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { ActionButton } from "../../components/ActionButton";
import { Head, NodeLink, SystemLink, Waiting } from "../../components/basics";
import { FlowButton } from "../../components/FlowButton";
import { Glyph } from "../../components/Glyph";
import { PortLinks } from "../../components/PortLinks";
import { More, type Opener } from "../../forms/FormDialog";
import { OperationDialog } from "../../forms/OperationDialog";
import { some } from "../../lib/format";
import { useInProject } from "../../lib/projects";
import { word } from "../../lib/spec";
import { type StatusStyle, silentNodes, systemStyle } from "../../lib/states";
import { notesOf } from "../../lib/tags";
import { Notes } from "../alarms";
import { ContainerLog } from "../systems";
import ApplicationDialog from "./ApplicationDialog";
import { NewApplicationButton } from "./buttons";
import { applicationOf, DIRECTORY } from "./compose";
import { RollBackButton } from "./RollBack";

interface Application {
  stack: Resource<"stack">;
  containers: { system: Resource<"system">; style: StatusStyle }[];
  style: StatusStyle;
}

/** The state of an application is that of its worst container. */
const WORST_FIRST: StatusStyle["glyph"][] = ["down", "warn", "unknown", "busy", "paused", "runs", "stopped"];

function useApplications(): Application[] | undefined {
  const [stacks, systems, silent] = [useResources("stack"), useResources("system"), silentNodes(useMembers())];
  const shown = useInProject(stacks.resources);
  if (!stacks.ready || !systems.ready) return undefined;
  const members = Map.groupBy(systems.resources, (system) => notesOf(system).tags.stack);
  return shown.map((stack) => {
    const containers = (members.get(stack.name) ?? []).map((system) => ({
      system,
      style: systemStyle(system, silent),
    }));
    const styles = containers.map(({ style }) => style);
    const [worst] = styles.sort((a, b) => WORST_FIRST.indexOf(a.glyph) - WORST_FIRST.indexOf(b.glyph));
    const isPartial = worst?.glyph === "runs" && styles.some((one) => one.word === "Stopped");
    const style: StatusStyle | undefined = isPartial ? { glyph: "warn", word: "Partly stopped" } : worst;
    return { stack, containers, style: style ?? { glyph: "stopped", word: "No containers" } };
  });
}

export function ApplicationsPage() {
  const { name } = useParams({ strict: false });
  const all = useApplications();
  const found = all?.find(({ stack }) => stack.name === name);
  return (
    <Page title={name ?? "Applications"} up={name ? { to: "/applications", title: "Applications" } : undefined} isNow>
      {!all ? (
        <Waiting rows={6} />
      ) : found ? (
        <Details {...found} />
      ) : name ? (
        <h1 className="say">There is no application {name}.</h1>
      ) : (
        <List all={all} />
      )}
    </Page>
  );
}

function List({ all }: { all: Application[] }) {
  if (!all.length)
    return (
      <div className="nothing">
        <h1 className="say">No applications yet.</h1>
        <p>An application consists of containers, from an image or from a compose file.</p>
        <NewApplicationButton />
      </div>
    );
  return (
    <>
      <div className="row">
        <h1 className="say grow">{some(all.length, "application")}</h1>
        <span className="phone">
          <NewApplicationButton />
        </span>
      </div>
      <ul className="lines">
        {all.map(({ stack: { uid, name, spec }, containers, style }) => (
          <li key={uid} className="row wrap application-row">
            <Glyph shape={style.glyph} />
            <Link to="/applications/$name" params={{ name }}>
              <b>{name}</b>
            </Link>
            <span className="s2 grow">
              {style.word}, {some(containers.length, "container")} on {containers[0]?.system.spec.node ?? spec.host}
            </span>
            {containers.map(({ system }) => (
              <PortLinks key={system.uid} system={system} />
            ))}
          </li>
        ))}
      </ul>
    </>
  );
}

/** The verbs of a stack that ask for input. */
const VERBS = {
  snapshotStack: "Take snapshot",
  revertStack: "Revert",
  backUpStack: "Back up",
  restoreStack: "Restore",
  downStack: "Remove containers",
};

function Details({ stack, containers, style }: Application) {
  const { name, spec } = stack;
  const { show } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const shown = containers.find(({ system }) => system.name === show) ?? containers[0];
  const edit = ({ close }: { close: () => void }) => <ApplicationDialog stack={stack} close={close} />;
  const isOff = containers.every(({ style }) => style.glyph === "stopped");
  const node = containers[0]?.system.spec.node ?? spec.host;
  const stackName = word(name);
  const start = { ...act("startStack", "Start", { name }), command: `acpctl stack start ${stackName}` };
  const asking = (action: Action, command: string, about: string): Action => ({
    ...action,
    command,
    ask: { title: `${action.label} ${name}?`, about },
  });
  const stop = asking(
    act("stopStack", "Stop", { name }),
    `acpctl stack stop ${stackName}`,
    "Its containers stop. Their data stays.",
  );
  const restart = asking(
    act("restartStack", "Restart", { name }),
    `acpctl stack restart ${stackName}`,
    "Its containers stop and start again.",
  );
  const update = asking(act("updateStack", "Update", { name }), `acpctl stack update ${stackName}`, UPDATE);
  const hasUpdate = containers.some(({ system: { runtime } }) => runtime.rollbacks?.length || runtime.previous_image);
  const openers = Object.entries(VERBS).map(
    ([id, title]): Opener => ({
      title,
      dialog: (close) => (
        <OperationDialog operation={OPERATIONS.find((one) => one.id === id)!} resource={stack} close={close} />
      ),
    }),
  );
  return (
    <>
      <div className="row wrap" style={{ marginBottom: 14 }}>
        <Glyph shape={style.glyph} size={14} />
        <h1 className="state">{style.word}</h1>
        <span className="s2 small grow">
          {node && (
            <>
              on <NodeLink name={node} />
            </>
          )}
        </span>
        {applicationOf(spec.source) && (
          <FlowButton label="Edit" scope="write" path="/v1/stacks" look="" dialog={edit} />
        )}
        {containers.length > 0 && (
          <>
            <ActionButton action={update} />
            <RollBackButton name={name} not={hasUpdate ? undefined : "There is no update to undo."} />
            {!isOff && <ActionButton action={restart} />}
            {style.glyph !== "runs" && <ActionButton action={start} look="pri" />}
            {!isOff && <ActionButton action={stop} />}
          </>
        )}
        <More questions={openers} />
      </div>
      {!applicationOf(spec.source) && (
        <p className="s2 small wrapped">
          {spec.source && spec.directory === DIRECTORY
            ? "Only an admin can read and edit its compose file."
            : `It was deployed from the directory ${spec.directory} of a client. Edit its compose file there.`}
        </p>
      )}
      <Notes of={(kind, problem) => kind === "system" && containers.some(({ system }) => system.uid === problem.uid)} />
      <section className="sec" aria-label="Containers">
        <Head title="Containers" beside={containers.length ? "" : "none"} />
        <ul className="lines">
          {containers.map(({ system, style }) => (
            <li key={system.uid} className="row wrap application-row">
              <Glyph shape={style.glyph} />
              <SystemLink name={system.name} />
              <span className="s2">{style.word}</span>
              <span className="s3 small ell grow">{spec.images?.[system.name]}</span>
              <PortLinks system={system} />
              <button
                type="button"
                className="btn s"
                aria-label={`Log of ${system.name}`}
                aria-pressed={system === shown?.system}
                onClick={() => void navigate({ to: ".", search: { show: system.name }, replace: true })}
              >
                Log
              </button>
            </li>
          ))}
        </ul>
      </section>
      {shown && (
        <div className="sec">
          <ContainerLog system={shown.system} title={`Log of ${shown.system.name}`} key={shown.system.uid} />
        </div>
      )}
    </>
  );
}

const UPDATE =
  "It restarts with the newest images of its tags, and accepts no clients until it is ready. If it fails, it gets back its images and its data, or stays stopped if it may have changed files without a snapshot.";
