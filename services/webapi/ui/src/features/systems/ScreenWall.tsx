//! The wall of screens: a tile for each system with what its guest shows.

import { IconDeviceDesktop, IconPlayerPlay, IconPower, IconTerminal2 } from "@tabler/icons-react";
import { useQuery, useQueryClient } from "@tanstack/react-query";
import { Link } from "@tanstack/react-router";
import { memo, useEffect, useMemo, useRef, useState } from "react";
import { may } from "../../api/action";
import { shutdown, start } from "../../api/actions";
import { useConnection } from "../../api/live";
import { type Resource, statusOf } from "../../api/resource";
import { ActionButton, isInDialog, isTyping } from "../../components/ActionButton";
import { Glyph } from "../../components/Glyph";
import { plain, span, upper } from "../../lib/format";
import { useClock } from "../../lib/hooks";
import { shortened } from "../../lib/log";
import { isOff, systemStyle } from "../../lib/states";
import { useScore } from "../alarms";
import { outputQuery } from "./Console";
import { inPlace, inTurn, type Picture, pictureOf, shownOf } from "./screens";
import { useTileSize } from "./TileSize";

const EVERY_MS = 5_000;
/** A picture that is older is dimmed. */
const OLD_MS = 3 * EVERY_MS;
const LINES = 14;

export default function Screens({ systems, silent }: { systems: Resource<"system">[]; silent: ReadonlySet<string> }) {
  const size = useTileSize();
  const { at, set } = size;
  const places = useRef(new Map<string, number>());
  const score = useScore();
  const problems = useMemo(
    () =>
      new Map(
        (score?.groups ?? []).flatMap((line) => line.problems.map((one): [string, string] => [one.uid, one.title])),
      ),
    [score],
  );
  const running = systems.filter((system) => !isOff(system) || problems.has(system.uid));
  const ordered = inPlace(places.current, running, new Set(problems.keys()), silent);
  const box = useRef<HTMLUListElement>(null);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event) || isInDialog(event)) return;
      const step = { "+": 1, "-": -1 }[event.key];
      if (step) return set(at + step);
      const tiles = [...(box.current?.querySelectorAll<HTMLElement>(".tile > a") ?? [])];
      const columns = tiles.findIndex((one) => one.offsetTop > tiles[0]!.offsetTop);
      const way = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: columns, ArrowUp: -columns }[event.key];
      if (!way) return;
      event.preventDefault();
      tiles[
        Math.max(0, Math.min(tiles.length - 1, tiles.indexOf(document.activeElement as HTMLElement) + way))
      ]?.focus();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [at, set]);
  if (!running.length) return <p className="nothing">No system is running.</p>;
  return (
    <ul className="tiles" ref={box} style={{ "--tile": `${size.width}px` } as React.CSSProperties} aria-label="Screens">
      {ordered.map((system) => (
        <Tile
          key={system.uid}
          system={system}
          isSilent={silent.has(system.node)}
          problem={problems.get(system.uid)}
          width={size.picture}
        />
      ))}
    </ul>
  );
}

/** Whether an element is in view. */
function useSeen(box: React.RefObject<HTMLElement | null>): boolean {
  const [isSeen, setSeen] = useState(false);
  useEffect(() => {
    const observer = new IntersectionObserver(([one]) => setSeen(!!one?.isIntersecting));
    observer.observe(box.current!);
    return () => observer.disconnect();
  }, [box]);
  return isSeen;
}

interface TileProps {
  system: Resource<"system">;
  isSilent: boolean;
  /** What is wrong with it, according to the monitor. */
  problem: string | undefined;
  width: number;
}

const Tile = memo(function Tile({ system, isSilent, problem, width }: TileProps) {
  const box = useRef<HTMLLIElement>(null);
  const isSeen = useSeen(box);
  const { name, spec, stats } = system;
  const { since_ms: since } = statusOf(system);
  const { glyph, word } = systemStyle(system, isSilent ? new Set([system.node]) : undefined);
  const shape = glyph === "runs" && problem ? "warn" : glyph;
  const load = stats.cpu_percent === undefined ? "" : `${Math.round(stats.cpu_percent / (spec.cpus || 1))}%`;
  return (
    <li className="tile" ref={box} data-look={shape}>
      <Link
        to="/systems/$name"
        params={{ name }}
        search={{ console: spec.type === "container" ? undefined : "screen" }}
        aria-label={`${name}, ${word}`}
      >
        <View system={system} isSeen={isSeen && !isSilent} width={width} />
      </Link>
      <span className="row tile-tools">
        <Link
          to="/systems/$name"
          params={{ name }}
          search={{ console: spec.type === "container" ? undefined : "screen" }}
          className="btn s pri"
        >
          <IconDeviceDesktop size={14} stroke={1.75} /> Open
        </Link>
        <Link
          to="/systems/$name/console"
          params={{ name }}
          className="btn s pri"
          aria-label={`Console of ${name}`}
          title="Console"
        >
          <IconTerminal2 size={14} stroke={1.75} />
        </Link>
        {isOff(system) ? (
          <ActionButton action={start(name)} label={<IconPlayerPlay size={14} stroke={1.75} />} look="s pri" />
        ) : (
          <ActionButton action={shutdown(name)} label={<IconPower size={14} stroke={1.75} />} look="s pri" />
        )}
      </span>
      <span className="row tile-name">
        <Glyph shape={shape} />
        <b className="ell">{name}</b>
        <span className="small ell end" title={problem}>
          {shape === "runs"
            ? load
            : problem && glyph !== "down"
              ? upper(problem)
              : glyph === "down" && since
                ? `${word} for ${span(Date.now() - since)}`
                : word}
        </span>
      </span>
    </li>
  );
});

/** What the guest shows. It is fetched while the tile is in view, and never for a hidden page. */
function View({ system, isSeen, width }: { system: Resource<"system">; isSeen: boolean; width: number }) {
  const shown = shownOf(system);
  const client = useQueryClient();
  const mayLook = may(useConnection().identity?.scope, "operate");
  const every = { enabled: isSeen, refetchInterval: EVERY_MS, retry: false, staleTime: EVERY_MS };
  const key = ["screen", system.uid, width];
  const screen = useQuery({
    ...every,
    enabled: mayLook && isSeen && shown === "screen",
    queryKey: key,
    queryFn: () => inTurn(() => pictureOf(system, width, client.getQueryData<Picture>(key))),
  });
  const log = useQuery({
    ...every,
    enabled: mayLook && isSeen && shown === "log",
    queryKey: ["screen", system.uid, "log"],
    queryFn: () => inTurn(outputQuery(system, LINES).queryFn),
  });
  if (shown === "nothing") return <span className="screen s3">Off</span>;
  if (!mayLook) return <span className="screen s3">Needs the scope operate</span>;
  if (shown === "log")
    return <pre className="screen">{(log.data?.lines ?? []).map((line) => shortened(plain(line))).join("\n")}</pre>;
  return <span className="screen">{screen.data && <Shot picture={screen.data} />}</span>;
}

function Shot({ picture }: { picture: Picture }) {
  const age = useClock(EVERY_MS) - picture.at;
  const isOld = age > OLD_MS;
  return (
    <>
      <img src={picture.url} alt="" data-old={isOld || undefined} draggable={false} />
      {isOld && <span className="tag">{span(age)} ago</span>}
    </>
  );
}
