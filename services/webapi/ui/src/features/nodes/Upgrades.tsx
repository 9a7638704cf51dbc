//! Rolling upgrades: the dialog that starts one, and its progress on the page of the nodes.

import { useQuery } from "@tanstack/react-query";
import { changeUpgrade, rollBackUpgrade, skipUpgrade, startUpgrade } from "../../api/actions";
import { planDetails } from "../../api/client";
import { planPost } from "../../api/request";
import { useResources } from "../../api/resources";
import type { Maintenance, RebootPolicy, UpgradeRequest, UpgradeSpec } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Failed, Head, NodeLink, Waiting } from "../../components/basics";
import { oneOf } from "../../forms/choices";
import { ask, FormButton, type Question, YES_NO } from "../../forms/FormDialog";
import { upper, when } from "../../lib/format";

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
const titleOf = ({ work: { version, rollback, host } }: UpgradeSpec): string =>
  version ? `${rollback ? "rollback of" : "upgrade to"} ${version}` : host ? "update of the hosts" : "rolling reboot";
const inOrder = ({ nodes }: UpgradeSpec) => Object.entries(nodes).sort(([, one], [, other]) => one.order - other.order);
const REBOOTS: RebootPolicy[] = ["never", "needed", "always"];
const requestOf = ({ acp, host, reboot }: Record<"acp" | "host" | "reboot", string>): UpgradeRequest => ({
  keep_version: acp === "no",
  host: host === "yes",
  reboot: oneOf(REBOOTS, reboot),
});

const START: Question = ask({
  title: "Upgrade",
  about:
    "One node after the other installs the newest packages that apt offers. The upgrade pauses if a new error appears.",
  fields: {
    acp: { label: "Upgrade ACP", value: "yes", choices: YES_NO },
    host: { label: "Install the updates of the hosts", value: "no", choices: YES_NO },
    reboot: { label: "Reboot the hosts", value: "never", choices: REBOOTS },
  },
  preview: (values) => <Effects request={requestOf(values)} />,
  make: (values) => startUpgrade(requestOf(values)),
});

/** A plan makes every node download its package lists, so it is not refreshed. */
function Effects({ request }: { request: UpgradeRequest }) {
  const plan = planPost("/v1/upgrade/start", {}, request);
  const { data, error } = useQuery({
    queryKey: [plan],
    queryFn: () => planDetails(plan),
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
  const { resources: found, ready } = useResources("upgrade");
  if (!ready) return null;
  const upgrade = found[0]?.spec;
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

function Progress({ upgrade }: { upgrade: UpgradeSpec }) {
  const hosts = useResources("node").resources;
  const { state, reason, work } = upgrade;
  const [isActive, isOpen] = [state === "running" || state === "waiting", state !== "done" && state !== "aborted"];
  const reversible = !work.rollback && (work.version ?? upgrade.earlier_version);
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
            const step = hosts.find((one) => one.name === name)?.spec.maintenance?.step;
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
