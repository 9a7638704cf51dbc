//! Alarms: active, silenced and resolved ones, and the rules that raise more of them.

import { IconCheck, IconPlayerPause } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import type { Action } from "../../api/action";
import { change, create, remove } from "../../api/actions";
import { useJoinRequests } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Page } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Head, Said, Time, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { Remedies } from "../../components/Remedies";
import { ask, FormButton, type Question } from "../../forms/FormDialog";
import { listed, some, span, upper } from "../../lib/format";
import { active, isActive } from "../../lib/problems";
import { remediesOf } from "../../lib/remedies";
import { word } from "../../lib/spec";
import { Joining } from "../access";
import { LaterSections } from "../objects";
import { useScore } from "./HealthReport";
import { Notifications } from "./Notifications";

const HOUR_MS = 3_600_000;
/** Resolved alarms that are listed. */
const RESOLVED_MAX = 50;

function sentence(now: Resource<"alarm">[][]): string {
  if (!now.length) return "No active alarms";
  const urgent = now.filter(([one]) => one!.spec.severity === "error").length;
  return `${some(now.length, "active alarm")}${urgent ? `, ${some(urgent, "error")}` : ""}`;
}

/** `alarms`: those of one problem, one for each node that has it. */
const acknowledging = (alarms: Resource<"alarm">[]): Question =>
  ask({
    title: "Acknowledge",
    about: "No more notifications are sent about this alarm until it is resolved or gets worse.",
    fields: { note: { label: "Note", hint: "who works on it, or what is done", value: "seen" } },
    make: ({ note }) => {
      if (!note) return "Enter a note.";
      const command = alarms.map((alarm) => `acpctl alarm ack ${word(alarm.name)} --note ${word(note)}`).join(" && ");
      return alarms.reduceRight<Action | undefined>(
        (next, alarm) => ({
          ...change(alarm, { acknowledged: note }),
          label: "Acknowledge",
          command,
          scope: "admin",
          next,
        }),
        undefined,
      )!;
    },
  });

/** `filter`: the alarms that are silenced, like `alarm=a-0b7c1f3e`. */
const silencing = (name = "maintenance", filter?: string): Question =>
  ask({
    title: "Silence",
    about: "No notifications are sent for some time. Alarms that are still active afterwards are sent then.",
    fields: {
      name: { label: "Name", value: name },
      filter: { label: "Alarms", hint: "at=n3 severity=warning; empty: all", value: filter },
      hours: { label: "Hours", value: "2" },
      note: { label: "Reason" },
    },
    make: ({ name, filter, hours, note }) => {
      if (!name) return "Enter a name.";
      if (hours && !/^[1-9]\d*$/.test(hours)) return "Enter a number of hours, like 2.";
      // To the minute, so that the command does not change while it is read.
      const until = hours ? Math.round(Date.now() / 60_000) * 60_000 + Number(hours) * HOUR_MS : undefined;
      return create("mute", name, { filter: filter || undefined, until_ms: until, note: note || undefined });
    },
  });

export function AlarmsPage() {
  const { data } = useJoinRequests();
  const requests = data?.items ?? [];
  return (
    <Page title="Alarms" isNow>
      <div className={requests.length ? "columns with-requests" : undefined}>
        <Alarms />
        {requests.length > 0 && (
          <div className="stack">
            {requests.map((one) => (
              <Joining key={one.request} asked={one} />
            ))}
            <p className="s3 small">
              If you cannot see the terminal of the node, create a join token on the{" "}
              <Link to="/access">
                <u>Access</u>
              </Link>{" "}
              page instead.
            </p>
          </div>
        )}
      </div>
    </Page>
  );
}

function Alarms() {
  const { resources: alarms, ready } = useResources("alarm");
  const mutes = useResources("mute").resources.filter(({ spec }) => !spec.until_ms || spec.until_ms > Date.now());
  const newest = [...alarms].sort((a, b) => b.spec.since_ms - a.spec.since_ms);
  const score = useScore();
  const now = active(newest, score).sort(
    ([a], [b]) => Number(b!.spec.severity === "error") - Number(a!.spec.severity === "error"),
  );
  const resolved = newest.filter((one) => !isActive(one, score));
  return (
    <div>
      <h1 className="say">{ready ? sentence(now) : "Alarms"}</h1>
      {now.length > 0 && !now.some((same) => same.some((one) => one.spec.notified?.length)) && (
        <p className="s2 small">No notifications were sent.</p>
      )}
      {!ready && <Waiting rows={6} />}
      <ul className="lines alarms">
        {now.map((same) => (
          <Alarm key={same[0]!.uid} same={same} />
        ))}
      </ul>
      <Notifications />
      <section className="sec">
        <Head
          title="Silenced"
          beside={mutes.length ? "" : "none"}
          more={<FormButton question={silencing()} look="s" />}
        />
        <ul className="lines">
          {mutes.map((mute) => (
            <li key={mute.uid} className="row" style={{ minHeight: 40 }}>
              <IconPlayerPause size={16} stroke={1.75} className="icon s3" />
              <b>{mute.name}</b>
              <span className="s2 ell grow">
                {[mute.spec.filter || "everything", mute.spec.note].filter(Boolean).join(", ")}
              </span>
              <span className="s3 small">
                {mute.spec.until_ms ? (
                  <>
                    until <Time ms={mute.spec.until_ms} />
                  </>
                ) : (
                  "until it is deleted"
                )}
              </span>
              <ActionButton action={remove("mute", mute.name)} label="End" look="s" />
            </li>
          ))}
        </ul>
      </section>
      <LaterSections
        page="alarms"
        except={["alarm", "mute"]}
        more={({ kind, name }) => (kind === "rule" ? [silencing(name, `rule=${name}`)] : [])}
      />
      {resolved.length > 0 && (
        <section className="sec">
          <Head title="Resolved" />
          <ul className="lines">
            {resolved.slice(0, RESOLVED_MAX).map(({ uid, spec }) => (
              <li key={uid} className="row" style={{ minHeight: 34 }}>
                <IconCheck size={16} stroke={1.75} className="icon ok" />
                <b>{spec.object}</b>
                {spec.at && spec.at !== spec.object && (
                  <span className="s2" style={{ flex: "none" }}>
                    on {spec.at}
                  </span>
                )}
                <span className="s2 ell grow" title={spec.text}>
                  was: {spec.text}
                </span>
                <span className="s3 small num">
                  began <Time ms={spec.since_ms} />
                  {spec.ended_ms ? `, lasted ${span(spec.ended_ms - spec.since_ms)}` : ", just resolved"}
                </span>
              </li>
            ))}
          </ul>
        </section>
      )}
    </div>
  );
}

/** One problem, with an alarm for each node that has it. */
function Alarm({ same }: { same: Resource<"alarm">[] }) {
  const { name, spec } = same[0]!;
  const nodes = same.flatMap(({ spec: { at, object } }) => (at && at !== object ? [at] : []));
  const isBad = spec.severity === "error";
  // The monitor's score has the same problem, with its remedies.
  const problems = (useScore()?.groups ?? [])
    .filter((line) => line.rule === spec.rule && line.kind === spec.object_kind)
    .flatMap((line) => line.problems);
  const remedies = remediesOf(
    problems.filter((one) =>
      same.some(({ spec }) => one.name === spec.object && (one.node ?? null) === (spec.at ?? null)),
    ),
  );
  return (
    <li className="row">
      <Glyph shape={isBad ? "down" : "warn"} size={13} title={isBad ? "error" : "warning"} />
      <span className="grow">
        <b>{spec.object}</b>
        {nodes.length > 0 && ` on ${listed(nodes.sort())}`}: <Said text={spec.text} />
        <small className="s3 small">
          {[
            spec.acknowledged && `acknowledged: ${spec.acknowledged}`,
            spec.notified?.length && `sent to ${listed(spec.notified)}`,
            spec.count > 1 && `${spec.count} times`,
          ]
            .filter((one) => !!one)
            .map((one, at) => (at ? one : upper(String(one))))
            .join(", ")}
        </small>
      </span>
      {!/ for \d/.test(spec.text) && <span className="s3 small optional">for {span(Date.now() - spec.since_ms)}</span>}
      <Remedies remedies={remedies} isUrgent={isBad} />
      {!spec.acknowledged && <FormButton question={acknowledging(same)} look="s" />}
      <FormButton question={silencing(name, `alarm=${same.map((one) => one.name).join(",")}`)} look="s" />
    </li>
  );
}
