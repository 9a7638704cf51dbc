//! The objects of any kind, with the columns that the kind declares.

import { Link } from "@tanstack/react-router";
import { useState } from "react";
import type { KindInfo } from "../../api/document";
import type { Resource } from "../../api/resource";
import { Said } from "../../components/basics";
import { useStableRows } from "../../components/useStableRows";
import type { Question } from "../../forms/FormDialog";
import { count, upper } from "../../lib/format";
import { ObjectActions } from "./actions";
import { cellOf } from "./columns";

/** Rows that are added at once. */
const ROWS = 50;
/** It is shown below the name. */
const REASON = "/status/reason";
const uidOf = ({ uid }: Resource) => uid;

interface Props {
  info: KindInfo;
  resources: Resource[];
  /** The filter that has selected them. */
  view?: string;
  more?: (resource: Resource) => Question[];
}

export function ResourceTable({ info: { kind, columns }, resources, view, more }: Props) {
  const [limit, setLimit] = useState(ROWS);
  const { items, pointer } = useStableRows(resources, uidOf, view);
  const rows = items.slice(0, limit);
  const shown = columns.filter((one) => one.pointer !== REASON && rows.some((row) => cellOf(row, one.pointer)));
  // A phone has room for one column.
  const look = (at: number) => (at ? "optional" : undefined);
  return (
    <div className="scroll" {...pointer}>
      <table className="objects">
        <thead>
          <tr>
            <th>Name</th>
            {shown.map(({ title }, at) => (
              <th key={title} className={look(at)}>
                {title}
              </th>
            ))}
            <td />
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={row.uid} className={row.isGone ? "s3" : undefined}>
              <td>
                <Link to="/objects/$kind" params={{ kind }} search={{ show: row.name }}>
                  <b>{row.name}</b>
                </Link>
                {row.reason && (
                  <div className="warn small wrapped">
                    <Said text={upper(row.reason)} />
                  </div>
                )}
              </td>
              {shown.map(({ title, pointer }, at) => (
                <td key={title} className={look(at)}>
                  <div className="s2 ell">{cellOf(row, pointer)}</div>
                </td>
              ))}
              <td>{row.isGone ? "deleted" : <ObjectActions resource={row} look="quiet s" more={more?.(row)} />}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {items.length > limit && (
        <button type="button" className="btn s" onClick={() => setLimit(limit + ROWS)}>
          Show more of {count(items.length)}
        </button>
      )}
    </div>
  );
}
