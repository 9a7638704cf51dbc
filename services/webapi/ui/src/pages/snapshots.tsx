//! The snapshots of a system over time, with the plans to revert to one and to clone it.

import { useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { useCallback, useEffect } from "react";
import * as actions from "../actions";
import { useLink, useThings } from "../api/live";
import type { Thing } from "../api/shapes";
import { AskButton } from "../parts/ask";
import { Backups } from "../parts/backups";
import { Head, Time, Waiting } from "../parts/bits";
import { Do, isInDialog, isTyping } from "../parts/do";
import { Page, Panel } from "../parts/page";
import { copies, deletion, TakeSnapshot, useSnapshots, type Snapshot } from "../parts/snapshots";
import type { Search } from "../router";
import { isOff } from "../states";
import { moment, size, some, span, when } from "../words";

const CONSISTENCY: Record<string, string> = { memory: "disks and memory", files: "frozen file systems", off: "system was off", crash: "disks only" };

export function SnapshotsPage() {
  const { name = "" } = useParams({ strict: false });
  const { things, ready } = useThings("system");
  const system = things.find((one) => one.name === name);
  const all = useSnapshots(name);
  const { show } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const choose = useCallback((show?: string) => void navigate({ to: ".", search: (now: Search) => ({ ...now, show }), replace: true }), [navigate]);
  const close = useCallback(() => choose(), [choose]);
  const chosen = all?.find((one) => one.name === show);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const step = { j: 1, ArrowDown: 1, k: -1, ArrowUp: -1 }[event.key];
      if (!step || !all?.length || event.ctrlKey || event.metaKey || event.altKey || isTyping(event) || isInDialog(event)) return;
      event.preventDefault();
      const at = all.findIndex((one) => one.name === show);
      choose(all[Math.max(0, Math.min(all.length - 1, at < 0 ? 0 : at + step))]!.name);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [all, show, choose]);
  return (
    <Page title="Snapshots" up={{ to: `/systems/${name}`, title: name }} isNow panel={system && chosen && <Plans system={system} snapshot={chosen} close={close} key={chosen.uid} />}>
      {!ready || !all ? (
        <Waiting rows={8} />
      ) : !system ? (
        <h1 className="say">There is no system {name}.</h1>
      ) : (
        <>
          <h1 className="say">{all.length ? `${name} can be reverted to ${some(all.length, "snapshot")}.` : `No snapshots of ${name} yet.`}</h1>
          <p className="s2">{all.length ? `They use ${size(all.reduce((sum, one) => sum + one.bytes, 0))} in addition to its disks. Select one to revert to it or to clone it.` : "A snapshot keeps the current contents of the disks, also while the guest runs."}</p>
          {all.length > 0 && <Course all={all} chosen={chosen} choose={choose} />}
          <section className="sec">
            <Head title="Snapshots" more={<TakeSnapshot system={system} taken={all} />} />
            {all.length > 0 && (
              <div className="scroll">
                <table className="snapshots">
                  <thead>
                    <tr>
                      <th>Name</th>
                      <th>Taken</th>
                      <th className="optional">Contains</th>
                      <th className="r">Size</th>
                      <th className="r optional">Expires</th>
                    </tr>
                  </thead>
                  <tbody>
                    {all.map((one) => (
                      <tr key={one.uid} data-shown={one === chosen || undefined} onClick={() => choose(one === chosen ? undefined : one.name)}>
                        <td>
                          <button type="button">
                            <b>{one.name}</b>
                          </button>
                        </td>
                        <td>
                          <Time ms={one.taken} />
                        </td>
                        <td className="optional s2">{one.reason ? <span className="warn">{one.reason}</span> : (CONSISTENCY[one.consistency] ?? one.consistency)}</td>
                        <td className="r num">{size(one.bytes)}</td>
                        <td className="r optional s2">{one.until ? `in ${span(one.until - Date.now())}` : "never"}</td>
                      </tr>
                    ))}
                  </tbody>
                </table>
              </div>
            )}
          </section>
          <Backups system={system} />
        </>
      )}
    </Page>
  );
}

const WIDTH = 1000;
/** Between two points, so that their names can be read. */
const APART = 124;
/** Room for half a name at the left. */
const MARGIN = 64;

/** The snapshots from left to right: by time, but never on top of each other. */
function Course({ all, chosen, choose }: { all: Snapshot[]; chosen?: Snapshot; choose: (name: string) => void }) {
  const shown = all.slice(0, Math.floor(WIDTH / APART) - 1).reverse();
  const begin = shown[0]!.taken;
  const whole = Math.max(1, Date.now() - begin);
  const free = WIDTH - 40 - MARGIN - shown.length * APART;
  const places = shown.map((one, at) => MARGIN + at * APART + ((one.taken - begin) / whole) * free);
  const end = WIDTH - 40;
  const at = chosen ? shown.indexOf(chosen) : -1;
  return (
    <svg className="course optional" viewBox={`0 0 ${WIDTH} 100`} role="img" aria-label={`${some(all.length, "snapshot")} over time; the table lists them`}>
      <path d={`M${places[0]} 40H${end}`} stroke="var(--ink3)" strokeWidth="2" />
      {at >= 0 && <path d={`M${places[at]} 40q10 34 34 34H${end - 6}m-6 -5 6 5-6 5`} fill="none" stroke="var(--ink)" strokeWidth="2" strokeDasharray="5 4" />}
      {at >= 0 && (
        <text x={(places[at]! + end) / 2} y="92" textAnchor="middle">
          after the revert
        </text>
      )}
      {shown.map((one, at) => (
        <g key={one.uid} onClick={() => choose(one.name)} className="course-point">
          <circle cx={places[at]} cy="40" r={one === chosen ? 7 : 5.5} fill={one === chosen ? "var(--ink)" : "var(--sheet)"} stroke="var(--ink)" strokeWidth="2" />
          <text x={places[at]} y="20" textAnchor="middle" fontWeight={one === chosen ? 600 : 400}>
            {one.name.length > 16 ? `${one.name.slice(0, 15)}…` : one.name}
          </text>
          {one !== chosen && (
            <text x={places[at]} y="62" textAnchor="middle" className="course-time">
              {when(one.taken)}
            </text>
          )}
        </g>
      ))}
      <circle cx={end} cy="40" r="5.5" fill="var(--ok)" />
      <text x={end} y="20" textAnchor="middle">
        now
      </text>
    </svg>
  );
}

/** What a revert and a clone would do. Nothing happens before the buttons are pressed. */
function Plans({ system, snapshot, close }: { system: Thing; snapshot: Snapshot; close: () => void }) {
  const { identity } = useLink();
  const isRunning = !isOff(system);
  const revert = actions.revert(system.name, snapshot.name, isRunning);
  const mayWrite = actions.may(identity?.scope, "write");
  return (
    <Panel title={snapshot.name} close={close} plan>
      <p className="s2">
        {moment(snapshot.taken)}. {snapshot.reason && <span className="warn">{snapshot.reason}</span>}
      </p>
      <section className="sec stack">
        <h3 className="box-title">Revert to this snapshot</h3>
        <ul className="s2 plan-list">
          {isRunning && <li>{system.name} is stopped first, and started again afterwards.</li>}
          <li>
            All disks are reverted: data written in the last {span(Date.now() - snapshot.taken)} is removed from them.
            {snapshot.consistency === "memory" && " The guest continues from that moment."}
          </li>
          <li>The current state is kept for a week, as the snapshot before-revert.</li>
        </ul>
        <code className="cmd">{revert.command}</code>
        <Do action={revert} look="pri" />
      </section>
      {mayWrite && (
        <section className="sec stack">
          <h3 className="box-title">Or inspect it in a clone</h3>
          <p className="s2">
            A clone is ready at once, and uses space only for data that changes. {system.name} is not affected.
          </p>
          <div className="row wrap">
            {copies(system.name, snapshot.name).map((question) => (
              <AskButton key={question.title} question={question} />
            ))}
          </div>
        </section>
      )}
      {mayWrite && (
        <section className="sec">
          <AskButton question={deletion(system.name, snapshot.name)} look="danger" done={close} />
        </section>
      )}
    </Panel>
  );
}
