//! The sessions of users, with the API keys that were created in them.

import { useState } from "react";
import { endSession } from "../../api/actions";
import { useApi } from "../../api/client";
import { useConnection } from "../../api/live";
import { Failed, Head, Time, Waiting } from "../../components/basics";
import { PlannedDialog } from "../../forms/PlannedDialog";
import { listed } from "../../lib/format";

/** Sessions that are listed before "Show all". */
const SESSIONS_SHOWN = 6;

/** `owner`: lists only the sessions of this user. */
export function Sessions({ owner }: { owner?: { name: string; uid: string } }) {
  const { data, error, refetch } = useApi("/v1/sessions", { limit: 1000 });
  const { identity } = useConnection();
  const [isAll, setAll] = useState(false);
  const [ending, setEnding] = useState<{ uid: string; label: string }>();
  const sessions = (data?.items ?? [])
    .filter(({ user }) => !owner || user === owner.name)
    .sort((a, b) => b.started_ms - a.started_ms);
  if (data && !sessions.length && !ending) return null;
  return (
    <section className="sec">
      <Head title="Sessions" />
      {!data && (error ? <Failed error={error} retry={() => void refetch()} /> : <Waiting rows={2} />)}
      <ul className="lines">
        {sessions.slice(0, isAll ? undefined : SESSIONS_SHOWN).map((session) => {
          const { uid, user, method, from, keys = [], has_ended: hasEnded } = session;
          const label = hasEnded ? "Revoke keys" : "End session";
          return (
            <li key={uid} className="row entry">
              <span className="grow wrapped">
                <b>{user}</b> {hasEnded ? "in an ended session" : `from ${from}`}
                <small className="s3 small">
                  {!hasEnded && `${method} · `}since <Time ms={session.started_ms} />
                  {!hasEnded && (
                    <>
                      {" "}
                      · until <Time ms={session.ends_ms} />
                    </>
                  )}
                  {keys.length > 0 && ` · API keys: ${listed(keys, 5)}`}
                </small>
              </span>
              {uid === identity?.session?.id ? (
                <span className="s3 small">this browser</span>
              ) : (
                <button
                  type="button"
                  className="btn s"
                  aria-haspopup="dialog"
                  onClick={() => setEnding({ uid, label })}
                >
                  {label}
                </button>
              )}
            </li>
          );
        })}
      </ul>
      {!isAll && sessions.length > SESSIONS_SHOWN && (
        <button type="button" className="btn s" onClick={() => setAll(true)}>
          Show all {sessions.length}
        </button>
      )}
      {ending && (
        <PlannedDialog
          title={ending.label}
          action={{ ...endSession(ending.uid), label: ending.label }}
          close={() => setEnding(undefined)}
        />
      )}
    </section>
  );
}
