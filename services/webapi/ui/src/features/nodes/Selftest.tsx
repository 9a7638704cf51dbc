//! The selftest on the page of the nodes: its button, and the checks of its last run.

import { selftest } from "../../api/actions";
import { useApi } from "../../api/client";
import { statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { ActionButton } from "../../components/ActionButton";
import { Failed, Head, NodeLink, Said } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { upper, when } from "../../lib/format";
import { isRunning } from "../../lib/jobs";

const RESULTS = {
  fail: { glyph: "down", word: "failed" },
  warn: { glyph: "warn", word: "warning" },
  skip: { glyph: "stopped", word: "skipped" },
  pass: { glyph: "runs", word: "passed" },
} as const;
const ORDER = Object.keys(RESULTS);

interface Check {
  name: string;
  node: string;
  result: keyof typeof RESULTS;
  detail: string;
}

/** Maximum number of checks in the list. Failures come first. */
const SHOWN_MAX = 48;

export function Selftest() {
  const [last] = useResources("job")
    .resources.filter((job) => statusOf(job).verb === "selftest")
    .sort((a, b) => (statusOf(b).started_ms ?? 0) - (statusOf(a).started_ms ?? 0));
  const { data: job, error } = useApi(
    "/v1/jobs/{uid}",
    { uid: last?.uid ?? "" },
    { enabled: !!last, refetchInterval: 3_000 },
  );
  const { checks = [], summary } = (job?.result ?? {}) as { checks?: Check[]; summary?: string };
  const sorted = checks.toSorted((a, b) => ORDER.indexOf(a.result) - ORDER.indexOf(b.result));
  return (
    <section className="sec">
      <Head
        title="Selftest"
        beside="small guests test each server"
        more={!(last && isRunning(last)) && <ActionButton action={selftest()} look="s" />}
      />
      {error && <Failed error={error} />}
      {job && (
        <p role="status" className={job.error ? "bad wrapped" : "wrapped"}>
          {upper(job.state === "running" ? `running: ${job.step}` : (job.error?.message ?? summary ?? job.state))}.{" "}
          <span className="s3">Started {when(job.started_ms)}.</span>
        </p>
      )}
      <ul className="lines">
        {sorted.slice(0, SHOWN_MAX).map(({ name, node, result, detail }) => (
          <li key={`${node} ${name} ${detail}`} className="row wrap" style={{ minHeight: 40 }}>
            <Glyph shape={RESULTS[result].glyph} title={RESULTS[result].word} />
            <NodeLink name={node} />
            <b>{name}</b>
            <span className="s2 grow wrapped">
              {result !== "pass" && `${upper(RESULTS[result].word)}: `}
              <Said text={detail} />
            </span>
          </li>
        ))}
      </ul>
      {sorted.length > SHOWN_MAX && <p className="s3 small">And {sorted.length - SHOWN_MAX} more.</p>}
    </section>
  );
}
