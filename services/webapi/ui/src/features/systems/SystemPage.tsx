//! The page of a system: state, console, load, placement, hardware, protection and history.

import { IconHelpCircle, IconLock, IconLockOpen } from "@tabler/icons-react";
import { Link, useLocation, useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect, useRef } from "react";
import { useMembers } from "../../api/live";
import { nodeOf, type Resource, statusOf } from "../../api/resource";
import { useResourcesAt } from "../../api/resources";
import { protect } from "../../api/trash";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { ActionButton, isTyping } from "../../components/ActionButton";
import { Age, Head, NodeLink, Said, Waiting } from "../../components/basics";
import { ErrorBoundary } from "../../components/ErrorBoundary";
import { Glyph } from "../../components/Glyph";
import { Tags } from "../../components/Tags";
import { useAt } from "../../lib/at";
import { listed, upper } from "../../lib/format";
import { useNamed } from "../../lib/hooks";
import { hasVolumes, isRestoring, silentNodes, systemStyle } from "../../lib/states";
import { Notes, useScore } from "../alarms";
import { LaterEditButton } from "../objects";
import { NodeDown, Protection, Restoring } from "../protection";
import { Console } from "./Console";
import { ContainerLog } from "./ContainerLog";
import { Hardware, Parts } from "./Hardware";
import { LoadHistory } from "./LoadHistory";
import { Moved, MovePlan, useMove } from "./MovePlan";
import { Moving } from "./Moving";
import { NewPassword } from "./NewPassword";
import { WhyHere } from "./PlacementDetails";
import { Ports, Program, Restarts } from "./Program";
import { History, ProtectedMark, SystemActions } from "./SystemPanel";

export function SystemPage() {
  const { name = "" } = useParams({ strict: false });
  const { resources, ready } = useResourcesAt("system");
  const navigate = useNavigate();
  const system = useNamed(
    resources,
    name,
    (name) => void navigate({ to: "/systems/$name", params: { name }, replace: true }),
  );
  const at = useAt();
  const seen = useRef("");
  if (system) seen.current = name;
  const isPlanned = useLocation().pathname.endsWith("/move");
  const { show } = useSearch({ strict: false }) as Search;
  const close = useCallback(() => void navigate({ to: "/systems/$name", params: { name } }), [navigate, name]);
  return (
    <Page
      title={name}
      up={{ to: "/systems", title: "Systems" }}
      panel={isPlanned && system && <MovePlan system={system} to={show} close={close} />}
    >
      {system ? (
        <System system={system} key={system.uid} />
      ) : ready ? (
        <div className="nothing">
          <h1 className="say">
            {at !== undefined
              ? `There was no system ${name} at that time.`
              : seen.current === name
                ? `${name} was deleted.`
                : `There is no system ${name}.`}
          </h1>
          <div className="row">
            <Link to="/systems" className="btn">
              All systems
            </Link>
            <Link to="/events" search={{ of: `system/${name}` }} className="btn">
              History
            </Link>
            <Link to="/trash" className="btn">
              Recycle bin
            </Link>
          </div>
        </div>
      ) : (
        <Waiting rows={10} />
      )}
    </Page>
  );
}

function System({ system }: { system: Resource<"system"> }) {
  const members = useMembers();
  const silent = silentNodes(members);
  const look = systemStyle(system, silent);
  const at = useAt();
  const { since_ms: since, pending } = statusOf(system);
  const navigate = useNavigate();
  const { name } = system;
  const move = useMove(system);
  const isContainer = system.spec.type === "container";
  const isWhy = !!(useSearch({ strict: false }) as Search).why;
  const problems = (useScore(at === undefined)?.groups ?? [])
    .flatMap((line) => line.problems)
    .filter((one) => one.uid === system.uid);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.key !== "t" || event.ctrlKey || event.metaKey || event.altKey || isTyping(event)) return;
      event.preventDefault();
      void navigate({ to: "/systems/$name/console", params: { name } });
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [navigate, name]);

  return (
    <>
      {at === undefined && <NodeDown system={system} />}
      <div className="row wrap" style={{ marginBottom: 12 }}>
        {at === undefined && <Glyph shape={move ? "moving" : look.glyph} size={14} title={look.word} />}
        <h1 className="state">{at !== undefined ? "Configuration at that time" : move ? "Migrating" : look.word}</h1>
        <span className="s2">
          {move && at === undefined ? "from" : "on"}{" "}
          <NodeLink name={nodeOf(move && at === undefined ? move : system)} />{" "}
          {since && !move && !silent.has(nodeOf(system)) && (
            <>
              for <Age since={since} />
            </>
          )}
        </span>
        {isContainer && <span className="tag">container</span>}
        <ProtectedMark system={system} />
        {at === undefined && members.length > 1 && (
          <button
            type="button"
            className="btn quiet s"
            aria-expanded={isWhy}
            onClick={() =>
              void navigate({
                to: ".",
                search: (now: Search) => ({ ...now, why: isWhy ? undefined : "yes" }),
                replace: true,
              })
            }
          >
            <IconHelpCircle size={15} stroke={1.75} /> Why {nodeOf(system)}?
          </button>
        )}
        {at === undefined && <LaterEditButton resource={system} label="All settings" look="quiet s" />}
        {at === undefined && (
          <ActionButton
            action={protect(name, !system.runtime.protected)}
            icon={system.runtime.protected ? IconLockOpen : IconLock}
            look="quiet s"
          />
        )}
        {pending && <span className="tag warn wrapped">Pending restart: {listed(pending)}</span>}
        {silent.has(nodeOf(system)) && system.places[0] && (
          <span className="s3">
            last known state: {system.state}, <Age since={system.places[0].heard} after=" ago" />
          </span>
        )}
        <span className="grow" />
        {at === undefined && (
          <div className="row top-aligned main-actions">
            <SystemActions
              system={system}
              silent={silent}
              isMended={problems.some((one) => one.remedies?.length)}
              hasSnapshot={hasVolumes(system)}
            />
          </div>
        )}
      </div>
      <Tags resource={system} hasKey />
      {isWhy && (
        <ErrorBoundary part="The placement">
          <WhyHere system={system} />
        </ErrorBoundary>
      )}
      {system.reason && !problems.length && (
        <ul className="notes">
          <li className="row">
            <Glyph shape="warn" />
            <span>
              <Said text={upper(system.reason)} />
            </span>
          </li>
        </ul>
      )}
      {at === undefined && <Notes of={(_, problem) => problem.uid === system.uid} own />}
      {at === undefined && isRestoring(system) && <Restoring system={system} />}
      {at === undefined && (move ? <Moving job={move} system={system} key={move.uid} /> : <Moved system={system} />)}
      <div className={at === undefined ? "columns system" : "columns even"}>
        {at === undefined && (
          <div>
            {isContainer && (
              <>
                <ErrorBoundary part="The charts">
                  <LoadHistory system={system} small />
                </ErrorBoundary>
                <ErrorBoundary part="The log">
                  <ContainerLog system={system} />
                </ErrorBoundary>
              </>
            )}
            <NewPassword system={system} />
            <Console system={system} />
            {!isContainer && (
              <ErrorBoundary part="The charts">
                <LoadHistory system={system} />
              </ErrorBoundary>
            )}
          </div>
        )}
        <div>
          {isContainer && at === undefined && (
            <ErrorBoundary part="The program">
              <Program system={system} />
              <Ports system={system} />
            </ErrorBoundary>
          )}
          <section className="sec">
            <Head title="Hardware" />
            <ErrorBoundary part="The hardware">
              {at === undefined ? <Hardware system={system} /> : <Parts system={system} />}
            </ErrorBoundary>
          </section>
          <ErrorBoundary part="The restart policy">
            {at === undefined && isContainer && <Restarts system={system} />}
          </ErrorBoundary>
          <ErrorBoundary part="The protection">{at === undefined && <Protection system={system} />}</ErrorBoundary>
          <section className="sec">
            <Head
              title="History"
              more={
                <Link to="/events" search={{ of: `system/${name}` }}>
                  all
                </Link>
              }
            />
            <ErrorBoundary part="The history">
              <History uid={system.uid} />
            </ErrorBoundary>
          </section>
        </div>
      </div>
    </>
  );
}
