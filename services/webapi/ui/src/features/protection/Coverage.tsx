//! All data of the site, with the age of its last backup, verification and test.

import { useState } from "react";
import { useApi } from "../../api/client";
import { Failed, Time, Waiting } from "../../components/basics";

export function Coverage() {
  const [isOpen, setOpen] = useState(false);
  return (
    <details className="sec" onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary className="s2">Coverage of systems, shares and configuration</summary>
      {isOpen && <Rows />}
    </details>
  );
}

const when = (ms?: number | null) => (ms ? <Time ms={ms} /> : "never");

function Rows() {
  const { data, error, refetch } = useApi("/v1/coverage", { limit: 1000 });
  if (!data) return error ? <Failed error={error} retry={() => void refetch()} /> : <Waiting />;
  return (
    <ul className="lines" aria-label="Coverage">
      {data.items.map(({ name, repository, reason, taken_ms, verified_ms, tested_ms }) => (
        <li key={`${name} ${repository}`} className="row wrap">
          <span className="grow wrapped">
            <b>{name}</b> <span className="s2">{reason || `in ${repository}`}</span>
          </span>
          <span className="s3 small">
            Backup: {when(taken_ms)} · Verified: {when(verified_ms)} · Tested: {when(tested_ms)}
          </span>
        </li>
      ))}
    </ul>
  );
}
