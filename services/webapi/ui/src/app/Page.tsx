//! The layout of a page: top bar, banner for a lost connection or quorum, content, and an optional panel.

import { IconHistory, IconPlus, IconSearch, IconX } from "@tabler/icons-react";
import { Link, useNavigate } from "@tanstack/react-router";
import { useEffect } from "react";
import { may, NO_QUORUM } from "../api/action";
import { useConnection, useHeard, useLog, useQuorum, useServers, useSilence } from "../api/live";
import { isTenant } from "../api/rights";
import { Age, Time } from "../components/basics";
import { ErrorBoundary } from "../components/ErrorBoundary";
import { Ring } from "../components/Glyph";
import { NewApplicationButton } from "../features/stacks";
import { useAt } from "../lib/at";
import { moment, upper } from "../lib/format";
import { useClock } from "../lib/hooks";
import { openPalette } from "./Palette";
import { UserMenu } from "./UserMenu";

interface Props {
  title: string;
  /** The page above this one. */
  up?: { to: string; title: string };
  /** The page above that one. */
  root?: { to: string; title: string };
  children: React.ReactNode;
  panel?: React.ReactNode;
  /** The page scrolls inside, like a table with virtual rows. */
  fixed?: boolean;
  /** It always shows the present: its data has no history. */
  isNow?: boolean;
  /** The overview has a larger banner for a lost quorum. */
  ownBanner?: React.ReactNode;
}

export function Page({ title, up, root, children, panel, fixed, isNow, ownBanner }: Props) {
  const at = useAt();
  const { identity } = useConnection();
  const silence = useSilence();
  const heard = useHeard();
  const quorum = useQuorum();
  useEffect(() => {
    document.title = `${title} · ACP`;
  }, [title]);
  const heading = (
    <>
      {root && (
        <span className="optional">
          <Link to={root.to}>{root.title}</Link> <span className="s3">/</span>{" "}
        </span>
      )}
      {up && (
        <>
          <Link to={up.to}>{up.title}</Link> <span className="s3">/</span>{" "}
        </>
      )}
      {title}
    </>
  );
  return (
    <>
      <header className="top">
        <Link to="/" className="phone" aria-label="Overview">
          <Ring heard={heard} grey={(!quorum && !isTenant(identity)) || !!silence} size={34} />
        </Link>
        <div className="crumb">{at === undefined ? heading : <Past at={at} heading={heading} isNow={isNow} />}</div>
        <button type="button" className="find" aria-haspopup="dialog" onClick={openPalette}>
          <IconSearch size={15} stroke={1.75} className="icon" />
          <span>Find or do anything</span>
          <kbd>Ctrl K</kbd>
        </button>
        {at === undefined && <UserMenu short />}
        {at !== undefined ? (
          <BackToNow />
        ) : (
          may(identity?.scope, "write") &&
          (quorum?.degraded ? (
            <button type="button" className="btn" disabled title={NO_QUORUM}>
              <IconPlus size={15} stroke={1.75} className="icon" />
              <span className="wide">New VM</span>
            </button>
          ) : (
            <Link to="/systems/new" className="btn" aria-label="New VM">
              <IconPlus size={15} stroke={1.75} className="icon" />
              <span className="wide">New VM</span>
            </Link>
          ))
        )}
        {at === undefined && may(identity?.scope, "write") && <NewApplicationButton isShort />}
      </header>
      {ownBanner ?? <Banner />}
      <main className="main" id="main">
        <div className={fixed ? "page fixed" : "page"}>{children}</div>
        {panel && <ErrorBoundary part="The panel">{panel}</ErrorBoundary>}
      </main>
    </>
  );
}

function Past({ at, heading, isNow }: { at: number; heading: React.ReactNode; isNow?: boolean }) {
  const { entries } = useLog();
  const time = entries.find((entry) => entry.index <= at)?.time_ms;
  return (
    <>
      <IconHistory size={17} stroke={1.75} className="icon violet" />{" "}
      <span className="optional">
        {heading}
        {time ? `, ${moment(time)}` : ` at entry ${at}`}
      </span>
      <span className="phone">{time ? <Time ms={time} /> : `Entry ${at}`}</span>
      <small className="optional">
        {isNow
          ? "This page has no history and shows the present."
          : "You are looking at the past. Only “Restore” can change something."}
      </small>
    </>
  );
}

function BackToNow() {
  const navigate = useNavigate();
  return (
    <button
      type="button"
      className="btn pri"
      onClick={() => void navigate({ to: ".", search: (now: object) => ({ ...now, at: undefined }) })}
    >
      Back to present <span className="optional">Esc</span>
    </button>
  );
}

/** After so long it may be more than a restart. */
const DOUBT_MS = 10_000;
const OTHERS_MAX = 5;

function Banner() {
  const now = useClock();
  const silence = useSilence();
  const { state } = useConnection();
  const quorum = useQuorum();
  const heard = useHeard();
  if (silence)
    return (
      <div className="banner grey" role="status">
        <span>
          {state === "open" ? "No updates from the server" : "No connection to the server"} for{" "}
          <Age since={silence.since} />. This page shows older data and reconnects automatically.{" "}
          {silence.why && upper(silence.why)}
          {!silence.why && now - silence.since > DOUBT_MS && (
            <>
              If the server is running, its certificate may have expired or changed:{" "}
              <a href={location.origin} target="_blank" rel="noreferrer">
                check in a new tab
              </a>
              .
            </>
          )}
          <OtherNodes />
        </span>
      </div>
    );
  if (!quorum?.degraded) return null;
  return (
    <div className="banner" role="status">
      <Ring heard={heard} size={26} />
      <span>
        <b>No quorum.</b>{" "}
        <span className="s2">
          Systems keep running. The configuration cannot be changed until a majority of the voters is back.
        </span>
      </span>
    </div>
  );
}

/** Links to this page on other nodes, as they were last known. */
function OtherNodes() {
  const others = useServers().flatMap(({ name, address, online }) => {
    const url = new URL(location.href);
    const host = address?.replace(/:\d+$/, "");
    if (!host || host === url.hostname || online === false) return [];
    url.hostname = host;
    return (
      <a key={name} href={url.href} className="btn s">
        Open on {name}
      </a>
    );
  });
  return others.length > 0 && <span className="row wrap other-nodes">{others.slice(0, OTHERS_MAX)}</span>;
}

/** A panel beside the page. Esc closes it. */
export function Panel({
  title,
  close,
  children,
  plan,
  wide,
}: {
  title: React.ReactNode;
  close: () => void;
  children: React.ReactNode;
  plan?: boolean;
  wide?: boolean;
}) {
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      // A question that was asked from the panel closes alone.
      const isOver =
        event.target instanceof Element && event.target.closest(".mantine-Modal-content, .mantine-Menu-dropdown");
      if (event.key !== "Escape" || event.defaultPrevented || isOver) return;
      event.preventDefault();
      close();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [close]);
  return (
    <aside className={`panel stack ${plan ? "plan" : ""} ${wide ? "wide" : ""}`} aria-label="Details">
      <div className="row">
        <h2 className="state ell grow">{title}</h2>
        <button type="button" className="btn quiet s" onClick={close} aria-label="Close">
          <IconX size={16} stroke={1.75} />
        </button>
      </div>
      {children}
    </aside>
  );
}
