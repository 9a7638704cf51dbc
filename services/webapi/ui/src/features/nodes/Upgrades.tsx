//! Rolling upgrades: the dialog that starts one, and its progress on the page of the nodes.

import { useQuery } from "@tanstack/react-query";
import { changeUpgrade, rollBackUpgrade, skipUpgrade, startUpgrade, type UpgradeRequest } from "../../api/actions";
import { connection } from "../../api/connection";
import { useNow, useOthers } from "../../api/live";
import { ActionButton } from "../../components/ActionButton";
import { Failed, Head, NodeLink, Waiting } from "../../components/basics";
import { ask, FormButton, type Question, YES_NO } from "../../forms/FormDialog";
import { upper, when } from "../../lib/format";
import type { Maintenance } from "./Reboot";

interface Upgrade {
  by: string;
  started_ms: number;
  state: "running" | "waiting" | "paused" | "aborted" | "done";
  reason?: string;
  earlier_version?: string;
  work: { version?: string; back?: boolean; host?: boolean };
  nodes: Record<string, { order: number; state: "waiting" | "working" | "watching" | "done" | "failed" | "skipped" }>;
}
interface Plan {
  upgrade: Upgrade;
  effects: string[];
  obstacles: string[];
}

const STATES = {
  running: "is running",
  waiting: "is waiting",
  paused: "is paused",
  aborted: "was aborted",
  done: "is done",
};
const STEPS: Record<Maintenance["step"], string> = {
  install: "installing packages",
  migrate: "migrating systems",
  stop: "shutting down systems",
  down: "rebooting",
  check: "starting services",
  restore: "bringing back systems",
};
const titleOf = ({ work: { version, back, host } }: Upgrade): string =>
  version ? `${back ? "rollback of" : "upgrade to"} ${version}` : host ? "update of the hosts" : "rolling reboot";
const inOrder = ({ nodes }: Upgrade) => Object.entries(nodes).sort(([, one], [, other]) => one.order - other.order);
const requestOf = ({ acp, host, reboot }: Record<"acp" | "host" | "reboot", string>): UpgradeRequest => ({
  keep_version: acp === "no",
  host: host === "yes",
  reboot,
});

const START: Question = ask({
  title: "Upgrade",
  about:
    "One node after the other installs the newest packages that apt offers. The upgrade pauses if a new error appears.",
  fields: {
    acp: { label: "Upgrade ACP", value: "yes", choices: YES_NO },
    host: { label: "Install the updates of the hosts", value: "no", choices: YES_NO },
    reboot: { label: "Reboot the hosts", value: "never", choices: ["never", "needed", "always"] },
  },
  preview: (values) => <Effects request={requestOf(values)} />,
  make: (values) => startUpgrade(requestOf(values)),
});

/** A plan makes every node download its package lists, so it is not refreshed. */
function Effects({ request }: { request: UpgradeRequest }) {
  const path = "/v1/upgrade/plan";
  const { data, error } = useQuery({
    queryKey: [path, request],
    queryFn: async () => (await connection.call<Plan>("POST", path, request)).body,
    retry: false,
    staleTime: Infinity,
    gcTime: 0,
  });
  if (error) return <Failed error={error} />;
  if (!data) return <Waiting rows={2} />;
  const waiting = inOrder(data.upgrade)
    .filter(([, node]) => node.state === "waiting")
    .map(([name]) => name);
  return (
    <ul className="lines">
      {data.obstacles.map((text) => (
        <li key={text} className="warn plan-line">
          {text}
        </li>
      ))}
      <li className="plan-line">
        {waiting.length
          ? `${upper(titleOf(data.upgrade))}, in this order: ${waiting.join(", ")}`
          : "All nodes are up to date."}
      </li>
      {data.effects.map((text) => (
        <li key={text} className="plan-line">
          {upper(text)}
        </li>
      ))}
    </ul>
  );
}

export function Upgrades() {
  const found = useOthers("upgrade");
  if (!found) return null;
  const upgrade = found[0]?.spec as Upgrade | undefined;
  const isHeld = upgrade?.state === "running" || upgrade?.state === "paused";
  return (
    <section className="sec">
      <Head
        title="Upgrade"
        beside="ACP and the hosts, node by node"
        more={!isHeld && <FormButton question={START} look="s" />}
      />
      {upgrade && <Progress upgrade={upgrade} />}
    </section>
  );
}

function Progress({ upgrade }: { upgrade: Upgrade }) {
  const { of } = useNow();
  const { state, reason, work } = upgrade;
  const [isActive, isOpen] = [state === "running" || state === "waiting", state !== "done" && state !== "aborted"];
  const reversible = !work.back && (work.version ?? upgrade.earlier_version);
  return (
    <>
      <div className="row wrap">
        <span className={`grow wrapped ${state === "paused" ? "warn" : ""}`}>
          The {titleOf(upgrade)} {STATES[state]}
          {reason && `: ${reason}`}.{" "}
          <span className="s3">
            Started by {upgrade.by}, {when(upgrade.started_ms)}.
          </span>
        </span>
        {isActive && <ActionButton action={changeUpgrade("pause")} look="s" />}
        {state === "paused" && <ActionButton action={changeUpgrade("resume")} look="s" />}
        {isOpen && <ActionButton action={changeUpgrade("abort")} look="s" />}
        {reversible && state !== "running" && <ActionButton action={rollBackUpgrade(reversible)} look="s" />}
      </div>
      <ul className="lines">
        {inOrder(upgrade)
          .filter(([, node]) => state !== "done" || node.state !== "done")
          .map(([name, node]) => {
            const step = (of.node?.find((one) => one.name === name)?.spec.maintenance as Maintenance | undefined)?.step;
            const text =
              node.state === "working" && step
                ? STEPS[step]
                : node.state === "watching"
                  ? "watching for new errors"
                  : node.state;
            return (
              <li key={name} className="row" style={{ minHeight: 40 }}>
                <NodeLink name={name} />
                <span className={`grow ${node.state === "failed" ? "warn" : "s2"}`}>{text}</span>
                {isOpen && node.state !== "done" && node.state !== "skipped" && (
                  <ActionButton action={skipUpgrade(name)} look="quiet s" />
                )}
              </li>
            );
          })}
      </ul>
    </>
  );
}
