//! The remedies of a problem, an error or an obstacle. They are alternatives: the first ones are buttons, the rest is a menu.

import { Menu } from "@mantine/core";
import { IconDots } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useEffect, useState } from "react";
import type { Remedy } from "../api/schema";
import { useAt } from "../lib/at";
import { useIsPhone } from "../lib/hooks";
import { actionOf, linkOf, operationOf } from "../lib/remedies";
import { echo, IN_THE_PAST, Refusal, useObstacle, useRun } from "./ActionButton";
import { ErrorBoundary, onDemand } from "./ErrorBoundary";

const RemedyDialog = onDemand(() => import("../forms/RemedyDialog"));

interface Props {
  remedies: Remedy[] | undefined;
  /** The first remedy is the primary button. */
  isUrgent?: boolean;
  /** Called when a call has succeeded. */
  done?: () => void;
}

export function Remedies({ remedies = [], ...props }: Props) {
  return remedies.length > 0 && <Choices remedies={remedies} {...props} />;
}

function Choices({ remedies, isUrgent, done }: Props & { remedies: Remedy[] }) {
  const buttons = useIsPhone() ? 1 : 2;
  const run = useRun(done);
  const [asked, setAsked] = useState<Remedy>();
  const [copied, setCopied] = useState<Remedy>();
  const [obstacle, at] = [useObstacle(), useAt()];
  useEffect(() => () => echo(undefined), []);
  const copy = (remedy: Remedy) => {
    setCopied(remedy);
    void navigator.clipboard?.writeText(remedy.command).catch(() => {});
  };
  const propsOf = (remedy: Remedy) => {
    if (remedy.type === "host") return { title: remedy.command, onClick: () => copy(remedy) };
    const action = actionOf(remedy);
    const why = at === undefined ? obstacle(action) : IN_THE_PAST;
    const asks = remedy.risk !== "safe" || !!remedy.inputs?.length;
    return {
      disabled: run.busy || !!why,
      title: why,
      "aria-haspopup": asks ? ("dialog" as const) : undefined,
      onClick: () => (asks ? setAsked(remedy) : void run.run(action)),
      onPointerEnter: () => echo(action),
      onPointerLeave: () => echo(undefined),
      onFocus: () => echo(action),
      onBlur: () => echo(undefined),
    };
  };
  const control = (remedy: Remedy, place: number) => {
    const { command: key, label, type, risk } = remedy;
    const link = linkOf(remedy) as { to: "/" } | undefined;
    // Parking only ends the alarms of a node.
    const isCure = type === "call" && (!!link || risk !== "destructive") && operationOf(remedy) !== "parkNode";
    const look = isUrgent && !place && isCure ? "btn s pri" : "btn s";
    if (place >= buttons)
      return link ? (
        <Menu.Item key={key} component={Link} {...link}>
          {label}
        </Menu.Item>
      ) : (
        <Menu.Item key={key} className={risk === "destructive" ? "danger" : undefined} {...propsOf(remedy)}>
          {label}
        </Menu.Item>
      );
    return link ? (
      <Link key={key} className={look} {...link}>
        {label}
      </Link>
    ) : (
      <button key={key} type="button" className={look} {...propsOf(remedy)}>
        {label}
      </button>
    );
  };
  const controls = remedies.map(control);
  return (
    <span className="remedies">
      <span className="row">
        {controls.slice(0, buttons)}
        {controls.length > buttons && <Others>{controls.slice(buttons)}</Others>}
      </span>
      <span role="status" className="s2 small wrapped">
        {run.busy ? run.step : copied && <HostCommand remedy={copied} />}
      </span>
      <Refusal run={run} />
      {asked && (
        <ErrorBoundary part="The dialog" isOver close={() => setAsked(undefined)}>
          <RemedyDialog remedy={asked} done={done} close={() => setAsked(undefined)} />
        </ErrorBoundary>
      )}
    </span>
  );
}

const Others = ({ children }: { children: React.ReactNode }) => (
  <Menu position="bottom-end" middlewares={{ flip: true, shift: true, size: true }}>
    <Menu.Target>
      <button type="button" className="btn s" aria-label="More remedies">
        <IconDots size={15} stroke={1.75} />
      </button>
    </Menu.Target>
    <Menu.Dropdown>{children}</Menu.Dropdown>
  </Menu>
);

/** The command is shown too, because a browser can refuse to copy it. */
const HostCommand = ({ remedy: { node, command } }: { remedy: Remedy }) => (
  <>
    Copied. Run as root on {node ?? "any node"}: <code className="mono">{command}</code>
  </>
);
