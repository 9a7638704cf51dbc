//! Failover: whether systems start on another node when theirs fails, and how to pause that.

import { arm, disarm, vouch } from "../../api/actions";
import { useApi } from "../../api/client";
import { ActionButton } from "../../components/ActionButton";
import { Head, NodeLink, Time } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { ask, FormButton } from "../../forms/FormDialog";
import { some } from "../../lib/format";

const HOURS_MAX = 168;
const pausing = ask({
  title: "Pause failover",
  about:
    "For work on switches and cables. Systems are not started on other nodes, and systems on unreachable nodes keep running. Failover resumes by itself.",
  fields: { hours: { label: "Hours", value: "1" } },
  make: ({ hours }) =>
    Number(hours) > 0 && Number(hours) <= HOURS_MAX
      ? disarm(Number(hours))
      : `Enter a number of hours, at most ${HOURS_MAX}.`,
});

export function FailoverPart() {
  const { data } = useApi("/v1/failover", {});
  if (!data) return null;
  const { disarmed_until_ms: until, systems, unreachable } = data;
  const waiting = systems.filter((one) => !one.has_lease).length;
  return (
    <section className="sec">
      <Head
        title="Failover"
        more={until ? <ActionButton action={arm()} look="s pri" /> : <FormButton question={pausing} look="s" />}
      />
      <p className="s2">
        <Glyph shape={until ? "paused" : "runs"} />{" "}
        {until ? (
          <>
            Paused until <Time ms={until} />.
          </>
        ) : systems.length ? (
          `${some(systems.length, "system restarts elsewhere if its node fails", "systems restart elsewhere if their node fails")}.`
        ) : (
          "No system starts on another node: enable failover in the placement of a system."
        )}
        {waiting > 0 && <span className="warn"> {some(waiting, "system is", "systems are")} waiting for a node.</span>}
      </p>
      <ul className="lines">
        {unreachable.map(({ node, systems }) => (
          <li key={node} className="row" style={{ minHeight: 40 }}>
            <Glyph shape="unknown" />
            <NodeLink name={node} />
            <span className="s2 grow">does not respond, and may still run {some(systems, "system")}.</span>
            <FormButton
              question={{
                title: "Confirm power-off",
                about: `Only if you are sure that ${node} is switched off: its systems start on other nodes, with the same disks. If they still run on ${node}, the disks are damaged.`,
                make: () => vouch(node),
                danger: true,
              }}
              look="s"
            />
          </li>
        ))}
      </ul>
    </section>
  );
}
