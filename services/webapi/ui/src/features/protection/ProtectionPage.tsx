//! Protection: whether every system can be restored, and the way to restore one.

import { SegmentedControl } from "@mantine/core";
import { IconFilter, IconShieldCheck } from "@tabler/icons-react";
import { useNavigate, useSearch } from "@tanstack/react-router";
import { useCallback, useState } from "react";
import { useResources, useResourcesAt } from "../../api/resources";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { Marked, Time, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { matches, parse } from "../../lib/filter";
import { count, size, some, when } from "../../lib/format";
import { useIsPhone } from "../../lib/hooks";
import { fieldsOf } from "../../lib/systemFields";
import { HealthLines, useScore } from "../alarms";
import { ResourceSection, ResourceSections } from "../objects";
import {
  causesOf,
  DAYS,
  destinationsOf,
  failureOf,
  namedBy,
  newest,
  otherLines,
  type Protected,
  protectedSystems,
} from "./backups";
import { SetUpBackupsButton } from "./buttons";
import { CauseHead } from "./CauseHead";
import { Coverage } from "./Coverage";
import { ReplicaAge, Replicas, useReplicas } from "./ReplicaList";
import { RestorePanel } from "./RestorePanel";
import { replicasOf } from "./replicas";
import { showKey } from "./repositoryKey";
import { BackUpNow, Days, useCopies } from "./SystemBackups";
import { backupSchedules, nextRun } from "./schedule";

/** Systems that are listed; the filter finds the others. */
const LISTED = 200;
const [COLUMNS, PHONE_COLUMNS] = [7, 3];
const DAY_MS = 86_400_000;
const NO_NODES: ReadonlySet<string> = new Set();

function sentence(rows: Protected[]): string {
  const exposed = rows.filter((one) => one.isExposed).length;
  const safe = rows.filter((one) => !one.isExposed && one.copies.some((copy) => copy.count && !copy.from)).length;
  const words = [
    exposed && `${some(exposed, "system needs", "systems need")} attention.`,
    safe && `${exposed ? some(safe, "other has", "others have") : some(safe, "system has", "systems have")} backups.`,
  ];
  return words.filter(Boolean).join(" ") || "No backups yet.";
}

/** The backups of the last day. */
function lately(rows: Protected[]): string {
  const recent = rows
    .flatMap((row) => newest(row.copies) ?? [])
    .filter((one) => !one.from && (one.taken ?? 0) > Date.now() - DAY_MS);
  if (!recent.length) return "No system was backed up in the last 24 hours.";
  return `${some(recent.length, "system was", "systems were")} backed up in the last 24 hours. The newest backups added ${size(recent.reduce((sum, one) => sum + one.stored, 0))}.`;
}

export function ProtectionPage() {
  const { resources: systems, ready } = useResourcesAt("system");
  const { resources: repositories, ready: areRepositoriesRead } = useResources("repository");
  const copies = useCopies();
  const replicas = useReplicas();
  const score = useScore();
  const schedules = useResources("schedule").resources;
  const isPhone = useIsPhone();
  const [part, setPart] = useState("all");
  const { show, of, restore, where = "" } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const set = useCallback(
    (next: Partial<Search>) =>
      void navigate({ to: ".", search: (now: Search) => ({ ...now, ...next }), replace: true }),
    [navigate],
  );
  const close = useCallback(() => set({ show: undefined, of: undefined, restore: undefined }), [set]);
  if (!ready || !areRepositoriesRead || !copies)
    return (
      <Page title="Protection" isNow>
        <h1 className="hidden">Protection</h1>
        <Waiting rows={8} />
      </Page>
    );
  const schedulesOf = backupSchedules(schedules);
  const hasSchedule = schedules.some(({ spec }) => spec.backup);
  const rows = protectedSystems(systems, copies, score, {
    failure: (system, own) => failureOf(destinationsOf(system, schedulesOf(system), own, repositories)),
    isUnscheduled: (system) => hasSchedule && !schedulesOf(system).length,
    unreplicated: replicas.filter((one) => one.error).map((one) => one.system),
  });
  const late = namedBy(score, "replica");
  const columns = isPhone ? PHONE_COLUMNS : COLUMNS + Number(replicas.length > 0);
  const chosen = rows.find((one) => one.name === show);
  const conditions = parse(where);
  const words = conditions.flatMap((one) => one.parts ?? []);
  const exposed = rows.filter((one) => one.isExposed);
  const shown = (part === "all" ? rows : exposed).filter(
    (one) =>
      !conditions.length || matches(conditions, one.system ? fieldsOf(one.system, NO_NODES) : { name: one.name }),
  );
  const lines = otherLines(score);
  const listed = new Set(shown.slice(0, LISTED));
  const causes = causesOf(shown, score).filter((cause) => cause.rows.some((row) => listed.has(row)));
  const others = [...listed].filter((row) => !row.isExposed);
  const line = (row: Protected) => {
    const last = newest(row.copies);
    const own = row.system ? replicasOf(replicas, row.system) : [];
    const [schedule] = row.system ? schedulesOf(row.system) : [];
    return (
      <tr
        key={row.name}
        data-shown={row === chosen || undefined}
        onClick={() => set({ show: row === chosen ? undefined : row.name, of: undefined, restore: undefined })}
      >
        <td>
          <button type="button" className="row">
            {row.isExposed ? (
              <Glyph shape="warn" title="needs attention" />
            ) : last?.count ? (
              <IconShieldCheck size={14} stroke={2} className="icon ok" role="img" aria-label="has backups" />
            ) : (
              <Glyph shape="stopped" title="no backups" />
            )}
            <b>
              <Marked text={row.name} words={words} />
            </b>
            {!row.system && (
              <span className="tag">
                {last?.from ? "other cluster" : "deleted"}
                {last?.formerName && `: ${last.formerName}`}
              </span>
            )}
          </button>
        </td>
        <td className="optional">{last?.taken && <Days days={last.days} />}</td>
        <td className={last?.taken ? "" : row.isExposed ? "warn" : "s3"}>
          {last?.taken ? <Time ms={last.taken} /> : "none"}
        </td>
        <td className="optional spare s2">{last?.taken && last.repository}</td>
        <td className="r optional spare num s2">{last?.taken && size(last.stored)}</td>
        {replicas.length > 0 && (
          <td className={own.some((one) => one.error) || late.includes(row.name) ? "optional warn" : "optional s2"}>
            {own[0] && <ReplicaAge replica={own[0]} />}
          </td>
        )}
        <td
          className={row.failure ? "r warn" : "r s3"}
          title={schedule && `Schedule ${schedule.name}, to ${schedule.spec.backup}`}
        >
          {schedule && row.failure ? (
            "failing"
          ) : schedule ? (
            <Time ms={nextRun(schedule.spec, Date.now())} />
          ) : (
            row.system && "no schedule"
          )}
        </td>
        {/* biome-ignore lint/a11y/useKeyWithClickEvents: only keeps clicks from the row */}
        <td className="r optional" onClick={(event) => event.stopPropagation()}>
          <span className="row-action">{row.system && <BackUpNow name={row.name} repositories={repositories} />}</span>
        </td>
      </tr>
    );
  };
  return (
    <Page
      title="Protection"
      isNow
      panel={
        chosen && (
          <RestorePanel
            row={chosen}
            repository={of}
            id={restore}
            choose={(of, restore) => set({ of, restore })}
            repositories={repositories}
            close={close}
            key={chosen.name}
          />
        )
      }
    >
      <div className="row top-aligned">
        <h1 className="say grow">{sentence(rows)}</h1>
        <SetUpBackupsButton look={hasSchedule ? "s" : "pri"} />
      </div>
      {!repositories.length && lines.length > 0 && (
        <div className="unscored">
          <HealthLines lines={lines} />
        </div>
      )}
      {!repositories.length ? (
        <div className="nothing">
          <p>Backups are stored on an NFS, S3, SFTP or REST server, or in a directory.</p>
        </div>
      ) : (
        <>
          <p className="s2">{lately(rows)}</p>
          {lines.length > 0 && (
            <div className="unscored">
              <HealthLines lines={lines} />
            </div>
          )}
          <div className="row wrap protection-tools">
            <div className="filter">
              <IconFilter size={15} stroke={1.75} className="icon s3" />
              <input
                aria-label="Filter"
                placeholder="Name, or tag=prod"
                value={where}
                onChange={(event) => set({ where: event.target.value || undefined })}
                spellCheck={false}
                autoComplete="off"
              />
            </div>
            <SegmentedControl
              aria-label="Systems that are shown"
              value={part}
              onChange={setPart}
              data={[
                { value: "all", label: `All ${count(rows.length)}` },
                { value: "exposed", label: `Attention ${count(exposed.length)}` },
              ]}
            />
            <span className="row legend s3 small optional" aria-hidden>
              <span className="row">
                <span className="days sample">
                  <i data-has />
                </span>{" "}
                restore point
              </span>
              <span className="row">
                <span className="days sample">
                  <i />
                </span>{" "}
                none
              </span>
            </span>
          </div>
          <div className="scroll">
            <table className="snapshots protection">
              <thead>
                <tr>
                  <th>System</th>
                  <th className="optional">
                    <span className="days-scale">
                      <span>{when(Date.now() - (DAYS - 1) * DAY_MS)}</span> <span>today</span>
                    </span>
                  </th>
                  <th>Last backup</th>
                  <th className="optional spare">Repository</th>
                  <th className="r optional spare">Added</th>
                  {replicas.length > 0 && <th className="optional">Replica</th>}
                  <th className="r">Next</th>
                  <td className="optional" />
                </tr>
              </thead>
              {causes.map((cause) => (
                <tbody key={cause.kind + cause.reason} className="caused">
                  <tr>
                    <td colSpan={columns}>
                      <CauseHead cause={cause} schedules={schedules} />
                    </td>
                  </tr>
                  {cause.rows.filter((row) => listed.has(row)).map(line)}
                </tbody>
              ))}
              <tbody className={causes.length ? "caused" : undefined}>
                {causes.length > 0 && others.length > 0 && (
                  <tr>
                    <td colSpan={columns}>
                      <div className="row cause s2">No problems reported</div>
                    </td>
                  </tr>
                )}
                {others.map(line)}
              </tbody>
            </table>
          </div>
          {rows.length > 0 && !shown.length && <p className="nothing">No matches.</p>}
          {shown.length > LISTED && (
            <p className="s3 small">and {count(shown.length - LISTED)} more: filter by name to see them</p>
          )}
          {!rows.length && <p className="s2">No systems with disks yet.</p>}
        </>
      )}
      <Coverage />
      <Replicas replicas={replicas} systems={systems} />
      <ResourceSection kind="repository" initial={{ name: "nas" }} more={(one) => [showKey(one)]} />
      <ResourceSection
        kind="schedule"
        initial={{ name: "nightly", spec: { systems: "*", backup: repositories[0]?.name, at: "02:30" } }}
      />
      <ResourceSections page="protection" except={["schedule", "repository"]} />
    </Page>
  );
}
