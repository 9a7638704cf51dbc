//! The sources of all dashboards: a table for each type of message, and a chart for each number of a source.

import { SegmentedControl } from "@mantine/core";
import { Link, useNavigate, useSearch } from "@tanstack/react-router";
import { useCallback } from "react";
import { type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Page, Panel } from "../../app/Page";
import type { Search } from "../../app/router";
import { Age, Failed, Head, Waiting } from "../../components/basics";
import { Chart, SPANS, useSeries } from "../../components/Chart";
import { Cmd } from "../../components/Cmd";
import { Glyph } from "../../components/Glyph";
import { some } from "../../lib/format";

/** Numbers in a row, and rows of a type. Sources with a problem come first. */
const COLUMNS_MAX = 5;
const ROWS_MAX = 200;
/** Number of digits that the history stores reliably. */
const HISTORY_DIGITS = 3;

const exact = new Intl.NumberFormat("en", { maximumFractionDigits: 2 }).format;
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;
const numbersOf = (source: Resource<"source">): string[] =>
  Object.keys(source.stats).filter((field) => typeof source.stats[field] === "number");

/** Returns a function that finds the unit and the maximum of a number in the dashboard of its source. */
function useFields(): (source: Resource<"source">, field: string) => { max?: number; say: (value: number) => string } {
  const pipelines = useResources("pipeline").resources;
  return (source, field) => {
    const { unit, max } = pipelines.find(({ name }) => name === statusOf(source).pipeline)?.spec.fields?.[field] ?? {};
    return { max: max ?? undefined, say: (value) => (unit ? `${exact(value)} ${unit}` : exact(value)) };
  };
}

export function SourcesPage() {
  const { resources: sources, ready, error } = useResources("source");
  const { show } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const close = useCallback(
    () => void navigate({ to: ".", search: (now: Search) => ({ ...now, show: undefined }) }),
    [navigate],
  );
  const types = [...new Set(sources.map((source) => statusOf(source).type ?? ""))].sort();
  const chosen = sources.find((source) => source.name === show);
  const troubled = sources.filter((source) => source.reason).length;
  return (
    <Page title="Sources" isNow panel={chosen && <SourcePanel source={chosen} close={close} key={chosen.uid} />}>
      <h1 className="say">
        {!sources.length
          ? "Sources"
          : troubled
            ? `${troubled} of ${some(sources.length, "source")} ${troubled === 1 ? "has" : "have"} a problem.`
            : `${some(sources.length, "source is", "sources are")} reporting.`}
      </h1>
      {!ready && (error ? <Failed error={error} /> : <Waiting rows={6} />)}
      {types.map((type) => (
        <OfType
          key={type}
          type={type}
          sources={sources.filter((source) => statusOf(source).type === type)}
          show={show}
        />
      ))}
      {ready && !sources.length && (
        <div className="nothing">
          <p>
            A source is a program or a device that sends messages. It appears here when a dashboard takes their type:
          </p>
          <Cmd text="acpctl pipeline create board --inputs TYPE --to dashboard" />
        </div>
      )}
    </Page>
  );
}

function OfType({ type, sources, show }: { type: string; sources: Resource<"source">[]; show: string | undefined }) {
  const fieldOf = useFields();
  const columns = [...new Set(sources.flatMap(numbersOf))].slice(0, COLUMNS_MAX);
  const rows = [...sources].sort((a, b) => Number(!a.reason) - Number(!b.reason)).slice(0, ROWS_MAX);
  return (
    <section className="sec">
      <Head
        title={type}
        beside={
          rows.length < sources.length
            ? `${rows.length} of ${some(sources.length, "source")}`
            : some(sources.length, "source")
        }
      />
      <div className="scroll" tabIndex={0}>
        <table>
          <thead>
            <tr>
              <th>Source</th>
              {columns.map((field, at) => (
                <th key={field} className={at ? "r optional" : "r"}>
                  {field}
                </th>
              ))}
              <th className="r">Newest</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((source) => (
              <tr key={source.uid} data-shown={source.name === show || undefined}>
                <td>
                  <Link to="." search={(now: Search) => ({ ...now, show: source.name })} className="row">
                    <Glyph shape={source.reason ? "warn" : "runs"} title={source.reason || "reporting"} />{" "}
                    <b className="ell">{source.name}</b>
                  </Link>
                </td>
                {columns.map((field, at) => (
                  <td key={field} className={at ? "r num optional" : "r num"}>
                    {typeof source.stats[field] === "number" ? fieldOf(source, field).say(source.stats[field]) : "–"}
                  </td>
                ))}
                <td className={source.reason ? "r warn" : "r s3"}>
                  {source.places[0] && <Age since={source.places[0].heard} after=" ago" />}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}

function SourcePanel({ source, close }: { source: Resource<"source">; close: () => void }) {
  const { last = "1h" } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const fieldOf = useFields();
  const series = useSeries("source", source.name, last);
  return (
    <Panel title={source.name} close={close} plan>
      {source.reason && (
        <p className="warn wrapped">
          {source.name}: {source.reason}.
        </p>
      )}
      <SegmentedControl
        aria-label="Time range"
        value={last}
        onChange={(next) =>
          void navigate({
            to: ".",
            search: (now: Search) => ({ ...now, last: next === "1h" ? undefined : next }),
            replace: true,
          })
        }
        data={Object.entries(SPANS).map(([value, label]) => ({ value, label }))}
      />
      {series?.fields.map((field) => (
        <Chart
          key={field.name}
          title={field.name}
          series={series}
          lines={[{ values: field.average, colour: "var(--ok)" }]}
          top={fieldOf(source, field.name).max}
          say={(value) => fieldOf(source, field.name).say(Number(value.toPrecision(HISTORY_DIGITS)))}
          sayAxis={short}
        />
      ))}
      {!series?.fields.length && (
        <p className="s2">
          There is no history yet. The monitor stores the numbers of each message body every 10 seconds.
        </p>
      )}
    </Panel>
  );
}
