//! Rebooting and shutting down a host: the dialog with its plan, and the progress on the page of the node.

import { useQuery } from "@tanstack/react-query";
import { goDown, undrain } from "../../api/actions";
import { planDetails } from "../../api/client";
import { planPost } from "../../api/request";
import type { Maintenance } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Failed, Waiting } from "../../components/basics";
import { ask, type Question, YES_NO } from "../../forms/FormDialog";
import { actorInWords, listed, some, upper } from "../../lib/format";
import { spread } from "../systems";

/** The state of a node in maintenance, as `acpctl node list` shows it. */
export const maintenanceWord = ({ action, step }: Maintenance): string =>
  step === "restore"
    ? "returning"
    : action === "drain"
      ? "drained"
      : action === "upgrade"
        ? "upgrading"
        : action === "reboot" || step === "check"
          ? "rebooting"
          : "shutdown";

export const askToGoDown = (node: string, action: "reboot" | "shutdown", isAlone: boolean): Question =>
  ask({
    title: action === "reboot" ? "Reboot" : "Shut down host",
    about:
      action === "reboot"
        ? "Systems that stay on this node are shut down, and start again afterwards."
        : "The host stays off until somebody switches it on. Its systems start then.",
    fields: {
      move_all: {
        label: "Also migrate pinned systems, with their disks",
        value: isAlone ? "no" : "yes",
        choices: YES_NO,
        only: () => !isAlone,
      },
      stop: {
        label: "Shut down systems that cannot be migrated",
        value: isAlone ? "no" : "yes",
        choices: YES_NO,
        only: () => !isAlone,
      },
    },
    preview: ({ move_all }) => <Effects node={node} moveAll={move_all === "yes"} />,
    make: ({ move_all, stop }) => ({
      ...goDown(node, action, { move_all: move_all === "yes", stop: stop === "yes" }),
      ...(!isAlone && { label: action === "reboot" ? "Drain and reboot" : "Drain and shut down" }),
    }),
    danger: true,
  });

function Effects({ node, moveAll }: { node: string; moveAll: boolean }) {
  const plan = planPost("/v1/nodes/{node}/reboot", { node }, { move_all: moveAll });
  const { data, error } = useQuery({ queryKey: [plan], queryFn: () => planDetails(plan), retry: false, gcTime: 0 });
  if (error) return <Failed error={error} />;
  if (!data) return <Waiting rows={2} />;
  const { migrations, shutdowns, unmovable, no_quorum } = data;
  return (
    <ul className="lines">
      {no_quorum && <li className="warn plan-line">{upper(no_quorum)}. The request will fail.</li>}
      {unmovable.map(({ system, reason }) => (
        <li key={system} className="warn plan-line">
          {system} cannot be migrated: {reason}
        </li>
      ))}
      {migrations.length > 0 && (
        <li className="plan-line">
          {some(migrations.length, "system is", "systems are")} migrated: {spread(migrations)}
        </li>
      )}
      {shutdowns.length > 0 && <li className="plan-line">Shut down with the host: {listed(shutdowns)}</li>}
      {!migrations.length && !shutdowns.length && !unmovable.length && (
        <li className="plan-line">No system is affected.</li>
      )}
    </ul>
  );
}

/** Progress of a reboot, of a shutdown, or of the end of a drain. */
export function Progress({ name, maintenance: { by, action, step } }: { name: string; maintenance: Maintenance }) {
  const text = {
    install: "Packages are being installed. Systems keep running.",
    migrate: "Systems are being migrated to other nodes.",
    stop: "The remaining guests are shutting down. If one exceeds its stop time, the host stays up.",
    down:
      action === "reboot" ? "The host is rebooting." : "The host is shutting down or off. Switch it on to end this.",
    check: "The host has booted, and its services are starting.",
    restore: "Systems are being brought back.",
  }[step];
  return (
    <div className="card row wrap" style={{ marginBottom: 14 }}>
      <span className="grow">
        <b>
          {upper(action)} by {actorInWords(by)}
        </b>{" "}
        <span className="s2">{text}</span>
      </span>
      {(step === "migrate" || step === "stop") && <ActionButton action={undrain(name)} label={`Cancel ${action}`} />}
    </div>
  );
}

/** What went wrong in the last maintenance. */
export function MaintenanceFailure({ name, reason }: { name: string; reason: string }) {
  return (
    <div className="card row wrap" style={{ marginBottom: 14 }}>
      <span className="grow warn wrapped">{upper(reason)}</span>
      <ActionButton action={undrain(name)} label="Dismiss" />
    </div>
  );
}
