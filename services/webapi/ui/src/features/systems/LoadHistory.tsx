//! Charts of the load of a system, with a mark for each change of its configuration.

import { SegmentedControl } from "@mantine/core";
import { useNavigate, useSearch } from "@tanstack/react-router";
import type { Resource } from "../../api/resource";
import type { SeriesField } from "../../api/schema";
import type { Search } from "../../app/router";
import { Head } from "../../components/basics";
import { Chart, type Mark, SPANS, useSeries, type Values, valuesOf } from "../../components/Chart";
import { isAbout, isInternal } from "../../lib/events";
import { rate, upper } from "../../lib/format";
import { memoryChart } from "../../lib/memory";
import { useEvents } from "../events";
import { Load } from "./SystemPanel";

/** `small`: in one row, without axes. */
export function LoadHistory({ system, small }: { system: Resource<"system">; small?: boolean }) {
  const { last = "1h" } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const series = useSeries("system", system.name, last);
  const changes = useEvents((one) => isAbout(one, system.uid) && !isInternal(one), 50);
  // There is no history yet, or no monitor.
  if (!series?.fields.length) return <Load system={system} />;
  const marks: Mark[] = changes
    .filter((entry) => entry.time_ms)
    .map((entry) => ({ time: entry.time_ms!, what: upper(entry.text) }));
  const cpus = system.spec.cpus || 1;
  const lines = (...all: [field: SeriesField, colour: string, name?: string][]) => {
    const found = all.map(([field, colour, name]) => ({ values: valuesOf(series, field), colour, name }));
    return found.filter((line): line is { values: Values; colour: string; name: string | undefined } => !!line.values);
  };
  const charts = [
    {
      title: "CPU",
      lines: lines(["cpu_percent", "var(--ok)"]),
      top: 100 * cpus,
      say: (value: number) => `${Math.round(value / cpus)}% of ${cpus}`,
      sayAxis: (value: number) => `${Math.round(value / cpus)}%`,
    },
    { ...memoryChart(system, valuesOf(series, "memory_bytes")), lines: lines(["memory_bytes", "var(--ok)"]) },
    {
      title: "Disk",
      lines: lines(["read_bytes_per_s", "var(--busy)", "read"], ["written_bytes_per_s", "var(--ink2)", "written"]),
      say: rate,
    },
    {
      title: "Network",
      lines: lines(["rx_bytes_per_s", "var(--busy)", "in"], ["tx_bytes_per_s", "var(--ink2)", "out"]),
      say: rate,
    },
  ];
  return (
    <section>
      <Head
        title="Load"
        more={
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
        }
      />
      <div className={small ? "loads small-charts" : "loads history"}>
        {charts
          .filter((chart) => chart.lines.length)
          .map((chart) => (
            <Chart key={chart.title} series={series} marks={small ? undefined : marks} small={small} {...chart} />
          ))}
      </div>
    </section>
  );
}
