//! The services of a node, and their logs.

import { Link } from "@tanstack/react-router";
import { useState } from "react";
import * as actions from "../../api/actions";
import { useApi } from "../../api/client";
import { useResources } from "../../api/resources";
import type { Unit } from "../../api/schema";
import { Panel } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Age, Failed, Head, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { LogLines } from "../../components/LogLines";
import { size } from "../../lib/format";
import { partGlyph } from "../../lib/states";

/** Workers that are listed one by one. */
const WORKERS = 4;

export function Units({ node, isOn }: { node: string; isOn: boolean }) {
  const { data, error, refetch } = useApi("/v1/nodes/{node}/services", { node, limit: 1000 }, { enabled: isOn });
  const units = data?.items ?? [];
  const isOwn = (unit: Unit) => !unit.name.includes("@");
  const [isOpen, setOpen] = useState(false);
  const names = new Map(
    useResources("system").resources.map((system) => [system.uid.replaceAll("-", ""), system.name]),
  );
  const workers = units.filter((unit) => !isOwn(unit));
  // Those that are well are one row, however many guests there are.
  const well = workers.filter((unit) => unit.status.state === "ready" && !unit.status.restarts);
  const isFolded = well.length > WORKERS && !isOpen;
  return (
    <section>
      <Head
        title="Services"
        more={
          units.length
            ? `${size(units.filter((unit) => unit.status.template !== "qemu").reduce((sum, unit) => sum + unit.stats.memory_bytes, 0))} without guests`
            : ""
        }
      />
      {!isOn ? (
        <p className="s2">Not available while the node is offline.</p>
      ) : error && !data ? (
        <Failed error={error} retry={() => void refetch()} />
      ) : !data ? (
        <Waiting rows={8} />
      ) : (
        <div className="scroll" tabIndex={0}>
          <table className="units">
            <thead>
              <tr>
                <th>Service</th>
                <th className="optional process">Process</th>
                <th className="r">Memory</th>
                <th className="r">Restarts</th>
                <th className="r optional">Since</th>
              </tr>
            </thead>
            <tbody>
              {[...units.filter(isOwn), ...workers.filter((unit) => !isFolded || !well.includes(unit))].map((unit) => (
                <tr key={unit.name}>
                  <td>
                    <Link to="/nodes/$name/services/$unit" params={{ name: node, unit: unit.name }} className="row">
                      <Glyph shape={partGlyph(unit.status.state)} title={unit.status.state} />
                      <UnitName name={unit.name} names={names} />
                      {unit.status.state !== "ready" && (
                        <span className="s3 small">{unit.status.reason || unit.status.state}</span>
                      )}
                    </Link>
                  </td>
                  <td className="optional process s2 num">{unit.status.pid}</td>
                  <td className="r num">{size(unit.stats.memory_bytes)}</td>
                  <td className={unit.status.restarts ? "r num warn" : "r num s3"}>{unit.status.restarts}</td>
                  <td className="r optional s2">
                    <Age since={unit.status.since_ms} />
                  </td>
                </tr>
              ))}
              {isFolded && (
                <tr>
                  <td>
                    <button type="button" className="row" onClick={() => setOpen(true)}>
                      <Glyph shape="runs" title="ready" />
                      <b>{well.length} others</b> <span className="s3 small">guests, pipelines</span>
                    </button>
                  </td>
                  <td className="optional process" />
                  <td className="r num">{size(well.reduce((sum, unit) => sum + unit.stats.memory_bytes, 0))}</td>
                  <td className="r num s3">0</td>
                  <td className="optional" />
                </tr>
              )}
            </tbody>
          </table>
        </div>
      )}
    </section>
  );
}

/** What serves one system is called by that system's name. */
function UnitName({ name, names }: { name: string; names: Map<string, string> }) {
  const [template = "", instance = ""] = name.split("@");
  const system = names.get(instance);
  if (!system) return <b className="ell unit">{name}</b>;
  return (
    <>
      <b>{template}</b> <span className="s2 ell unit">of {system}</span>
    </>
  );
}

const LOG_LINES = 500;

export function Log({ node, unit, close }: { node: string; unit: string; close: () => void }) {
  const { data, error, refetch } = useApi(
    "/v1/nodes/{node}/services/{unit}/log",
    { node, unit, lines: LOG_LINES },
    { refetchInterval: 2_000 },
  );
  const units = useApi("/v1/nodes/{node}/services", { node, limit: 1000 }).data?.items;
  const isOff = ["stopped", "failed"].includes(units?.find((one) => one.name === unit)?.status.state ?? "");
  return (
    <Panel title={unit} close={close} wide>
      <div className="row">
        {isOff ? (
          <ActionButton action={actions.unit(node, unit, "start")} look="pri s" />
        ) : (
          <ActionButton action={actions.unit(node, unit, "restart")} look="s" />
        )}
        {!isOff && <ActionButton action={actions.unit(node, unit, "stop")} look="s" />}
        <span className="s3 small end">the last {LOG_LINES} lines, live</span>
      </div>
      {error && !data ? (
        <Failed error={error} retry={() => void refetch()} />
      ) : !data ? (
        <Waiting rows={12} />
      ) : data.lines.length ? (
        <LogLines lines={data.lines} />
      ) : (
        <p className="s2">No output yet.</p>
      )}
    </Panel>
  );
}
