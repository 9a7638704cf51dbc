//! The steps that make a site safe to run. The list stays until all are done, or until it is hidden in this browser.

import { useLocalStorage } from "@mantine/hooks";
import { IconCheck } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { may } from "../../api/action";
import { useConnection, useLacksAccount } from "../../api/live";
import { useResources } from "../../api/resources";
import { Head } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { listed } from "../../lib/format";
import { AddNotificationButton, isNotifying } from "../alarms";
import { SetUpBackupsButton } from "../protection";

export function Setup() {
  const [isHidden, setHidden] = useLocalStorage({
    key: "setup-hidden",
    defaultValue: false,
    getInitialValueInEffect: false,
  });
  const isAdmin = may(useConnection().identity?.scope, "admin");
  const [pipelines, schedules, lacksAccount] = [useResources("pipeline"), useResources("schedule"), useLacksAccount()];
  const backups = schedules.resources.flatMap(({ name, spec }) => (spec.backup ? `${name}, to ${spec.backup}` : []));
  const notified = pipelines.resources.filter(isNotifying).map(({ name }) => name);
  const lans = useResources("network").resources.flatMap(({ name, spec }) => (spec.uplink ? name : []));
  const account = (
    <Link to="/access" className="btn s">
      Add user
    </Link>
  );
  const systems = useResources("system");
  const steps = [
    {
      done: "First system",
      open: systems.ready && !systems.resources.length && "There is no system yet",
      detail: "",
      button: (
        <Link to="/systems/new" className="btn s pri">
          Create system
        </Link>
      ),
    },
    { done: "User account", open: lacksAccount && "There is no user account", detail: "", button: account },
    {
      done: "Guests on the LAN",
      open: !lans.length && "Guests are not on your LAN",
      detail: listed(lans),
      button: (
        <Link to="/network" className="btn s">
          Go to networks
        </Link>
      ),
    },
    {
      done: "Backups",
      open: !backups.length && "Nothing is backed up regularly",
      detail: backups[0],
      button: <SetUpBackupsButton />,
    },
    {
      done: "Notifications",
      open: !notified.length && "Nobody is notified of alarms",
      detail: listed(notified),
      button: <AddNotificationButton />,
    },
  ];
  const left = steps.filter(({ open }) => open).length;
  const hide = (
    <button type="button" className="btn quiet s" onClick={() => setHidden(true)}>
      Hide
    </button>
  );
  if (isHidden || !isAdmin || !pipelines.ready || !schedules.ready || !left) return null;
  return (
    <section className="sec" aria-label="Setup">
      <Head title={`Setup: ${steps.length - left} of ${steps.length} done`} more={hide} />
      <ul className="site-systems">
        {steps.map(({ done, open, detail, button }) => (
          <li key={done} className="row">
            {open ? (
              <Glyph shape="stopped" />
            ) : (
              <IconCheck size={14} className="icon ok" role="img" aria-label="done" />
            )}
            <span className="grow">{open || done}</span>
            {open ? button : <span className="s3 small ell">{detail}</span>}
          </li>
        ))}
      </ul>
    </section>
  );
}
