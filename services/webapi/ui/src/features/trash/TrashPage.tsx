//! The recycle bin: deleted systems and volumes, the newest first, and how long they are kept.

import { useApi } from "../../api/client";
import type { TrashItem } from "../../api/schema";
import { DAY_MS, purge, setRetention } from "../../api/trash";
import { Page } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Failed, Time, Waiting } from "../../components/basics";
import { ask, FormButton } from "../../forms/FormDialog";
import { size, some } from "../../lib/format";
import { who } from "../events";
import { keepInWords, useKeepMs } from "./retention";
import { UndeleteButton } from "./UndeleteButton";

const retention = (keepMs: number) =>
  ask({
    title: "Change retention",
    about: "Applies to later deletions. With 0, they delete the data at once.",
    fields: { days: { label: "Days to keep", value: String(keepMs / DAY_MS) } },
    make: ({ days }) =>
      /^\d+(\.\d+)?$/.test(days) ? setRetention(Math.round(Number(days) * 86_400) * 1000) : "Enter a number of days.",
  });

export function TrashPage() {
  const { data, error, refetch } = useApi("/v1/trash", { limit: 1000 });
  const keepMs = useKeepMs();
  const entries = data?.items.toSorted((a, b) => b.deleted_ms - a.deleted_ms);
  return (
    <Page title="Recycle bin" up={{ to: "/systems", title: "Systems" }} isNow>
      <h1 className="say">Recycle bin</h1>
      {keepMs !== undefined && (
        <div className="row wrap">
          <p className="s2">
            {keepMs
              ? `Deleted systems and volumes are kept for ${keepInWords(keepMs)}. They use space in their pools until then.`
              : "The recycle bin is off: a deletion deletes the data at once."}
          </p>
          <FormButton question={retention(keepMs)} look="s" />
        </div>
      )}
      {!entries ? (
        error ? (
          <Failed error={error} retry={() => void refetch()} />
        ) : (
          <Waiting />
        )
      ) : !entries.length ? (
        <p className="nothing">The recycle bin is empty.</p>
      ) : (
        <ul className="lines trash" aria-label="Deleted systems and volumes">
          {entries.map((entry) => (
            <Entry key={entry.uid} entry={entry} isOlder={entries.find(({ name }) => name === entry.name) !== entry} />
          ))}
        </ul>
      )}
    </Page>
  );
}

function Entry({ entry, isOlder }: { entry: TrashItem; isOlder: boolean }) {
  return (
    <li className="row wrap">
      <div className="grow wrapped">
        <b>{entry.name}</b>{" "}
        <span className="s2">
          {entry.kind}
          {entry.node && ` on ${entry.node}`}
          {!!entry.size_bytes && `, ${size(entry.size_bytes)}`}
        </span>
        <div className="s3 small">
          Deleted <Time ms={entry.deleted_ms} /> by {who({ actor: entry.by })}
          {!entry.is_purging && (
            <> · {some(Math.max(0, Math.ceil((entry.until_ms - Date.now()) / 86_400_000)), "day")} left</>
          )}
        </div>
      </div>
      {entry.is_purging ? (
        <span className="s2">Purging</span>
      ) : (
        <>
          <UndeleteButton entry={entry} isOlder={isOlder} />
          <ActionButton action={purge(entry)} look="s quiet" />
        </>
      )}
    </li>
  );
}
