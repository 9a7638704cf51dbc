//! The pipelines that send alarms, and the button that adds one.

import { Link } from "@tanstack/react-router";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Head, Said } from "../../components/basics";
import { onDemand } from "../../components/ErrorBoundary";
import { FlowButton } from "../../components/FlowButton";
import { Glyph } from "../../components/Glyph";
import { listed } from "../../lib/format";

const AddNotification = onDemand(() => import("./AddNotification"));

export const AddNotificationButton = () => (
  <FlowButton label="Add notification" scope="admin" path="/v1/pipelines" dialog={AddNotification} />
);

/** Whether somebody learns of alarms through it. A heartbeat only shows that the cluster runs. */
export const isNotifying = ({ spec }: Resource<"pipeline">): boolean =>
  spec.on !== false && !!spec.inputs?.includes("alarm") && spec.filter !== "state=alive";

export function Notifications() {
  const { resources, ready } = useResources("pipeline");
  const pipelines = resources.filter(({ spec }) => spec.inputs?.includes("alarm"));
  return (
    <section className="sec" aria-label="Notifications">
      <Head title="Notifications" more={<AddNotificationButton />} />
      {ready && !pipelines.some(isNotifying) && <p className="s2">Nobody is notified of alarms.</p>}
      <ul className="lines">
        {pipelines.map(({ uid, name, spec, reason }) => (
          <li key={uid} className="row" style={{ minHeight: 40 }}>
            <Glyph shape={spec.on === false ? "stopped" : reason ? "warn" : "runs"} />
            <Link to="/objects/$kind" params={{ kind: "pipeline" }} search={{ show: name }}>
              <b>{name}</b>
            </Link>
            <span className={reason ? "warn wrapped grow" : "s2 wrapped grow"}>
              {spec.on === false ? "stopped" : reason ? <Said text={reason} /> : (spec.filter ?? "all alarms")}
            </span>
            <span className="s3 small">from {spec.nodes ? listed(spec.nodes) : "any node"}</span>
          </li>
        ))}
      </ul>
    </section>
  );
}
