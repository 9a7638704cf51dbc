//! The log of a container, live.

import { SegmentedControl } from "@mantine/core";
import { IconFilter } from "@tabler/icons-react";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { may } from "../../api/action";
import { apiQuery } from "../../api/client";
import { useConnection } from "../../api/live";
import { statusOf } from "../../api/problem";
import type { Resource } from "../../api/resource";
import { lacking } from "../../components/ActionButton";
import { Failed, Head, Waiting } from "../../components/basics";
import { DownloadButton } from "../../components/DownloadButton";
import { Glyph } from "../../components/Glyph";
import { LogLines } from "../../components/LogLines";
import { some } from "../../lib/format";
import { isProblem, splitStamp } from "../../lib/log";

/** Lines that are shown at first, and after “Older lines”. */
const [LINES, LINES_MAX] = [500, 10_000];
const NOT_FOUND = 404;

/** The output of its program, live. */
interface Props {
  system: Resource<"system">;
  title?: string;
}

export const ContainerLog = (props: Props) =>
  may(useConnection().identity?.scope, "operate") ? (
    <Log {...props} />
  ) : (
    <p className="s2">The log is hidden. {lacking("operate")}</p>
  );

function Log({ system, title = "Log" }: Props) {
  const [text, setText] = useState("");
  const [shown, setShown] = useState("all");
  const [most, setMost] = useState(LINES);
  const query = apiQuery("/v1/systems/{name}/log", { name: system.name, lines: most });
  const refetchInterval = most > LINES ? 10_000 : 2_000;
  const { data, error, refetch } = useQuery({ ...query, refetchInterval, placeholderData: keepPreviousData });
  const lines = (data?.records ?? []).map(({ time_us, stream, text }) =>
    // Some programs write their own times.
    splitStamp(text)[0]
      ? text
      : `${new Date(time_us / 1000).toISOString()} ${stream === "acp" ? `[acp: ${text}]` : text}`,
  );
  const problems = lines.filter(isProblem);
  const found = (shown === "all" ? lines : problems).filter((line) => line.toLowerCase().includes(text.toLowerCase()));
  return (
    <section className="output">
      <Head
        title={title}
        beside={
          system.state === "running" && !error ? (
            <span className="ok">
              <Glyph shape="runs" size={10} /> live
            </span>
          ) : (
            ""
          )
        }
        more={
          <span className="row wrap">
            {lines.length >= most && most < LINES_MAX && (
              <button type="button" className="btn s" onClick={() => setMost(Math.min(most * 5, LINES_MAX))}>
                Older lines
              </button>
            )}
            {lines.length > 0 && (
              <DownloadButton path={`/v1/systems/${system.name}/log/content`} name={`${system.name}.log`} />
            )}
            <span className="filter optional">
              <IconFilter size={14} stroke={1.75} className="icon s3" />
              <input
                aria-label="Search in the log"
                placeholder="Search"
                value={text}
                onChange={(event) => setText(event.target.value)}
                spellCheck={false}
                autoComplete="off"
              />
              <span className="s3 small num taken">
                {found.length < lines.length
                  ? `${found.length} of ${lines.length}`
                  : lines.length < most
                    ? some(lines.length, "line")
                    : `last ${most} lines`}
              </span>
            </span>
            <SegmentedControl
              aria-label="Lines that are shown"
              value={shown}
              onChange={setShown}
              data={[
                { value: "all", label: "All" },
                { value: "problems", label: `Warnings ${problems.length || ""}` },
              ]}
            />
          </span>
        }
      />
      {error && !data && statusOf(error) !== NOT_FOUND ? (
        <Failed error={error} retry={() => void refetch()} />
      ) : !data && !error ? (
        <Waiting rows={6} />
      ) : found.length ? (
        <LogLines lines={found} isMarked search={text} />
      ) : (
        <p className="nothing">{lines.length ? "No matching lines." : "No output yet."}</p>
      )}
    </section>
  );
}
