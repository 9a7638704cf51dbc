//! A join request: its fingerprint is compared with the one that the machine itself shows.

import { IconServerBolt } from "@tabler/icons-react";
import { useState } from "react";
import { approve, reject } from "../../api/actions";
import type { PendingJoinRequest } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Age } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { Glyph } from "../../components/Glyph";
import { span } from "../../lib/format";
import { useClock } from "../../lib/hooks";
import { sameDigits } from "./fingerprint";

/** Two lines of eight groups, so that both fingerprints can be compared by eye as well. */
const grouped = (digits: string): string =>
  (digits.match(/.{1,32}/g) ?? []).map((line) => line.match(/.{1,4}/g)!.join(" ")).join("\n");

export function Joining({ asked }: { asked: PendingJoinRequest }) {
  const [typed, setTyped] = useState("");
  const now = useClock();
  const same = sameDigits(asked.fingerprint, typed);
  const take = (text: string) => setTyped(/^[\da-f]{64}$/i.test(text.trim()) ? grouped(text.trim()) : text);
  return (
    <section className="card stack joining">
      <div className="row top-aligned">
        <IconServerBolt size={20} stroke={1.75} className="icon" />
        <div className="grow">
          <h2 className="box-title">{asked.name} requests to join</h2>
          <p className="s2 wrapped">
            from {asked.address}, <Age since={asked.requested_ms} after=" ago" />
          </p>
          <p className="s3 small">expires in {span(asked.until_ms - now)}</p>
        </div>
      </div>
      <div>
        <p className="s3 small">Fingerprint that was received</p>
        <p className="print" data-same={same || undefined}>
          {grouped(asked.fingerprint)}
        </p>
      </div>
      <label className="s3 small">
        Paste the fingerprint that {asked.name} shows for its own key
        <textarea
          className="print"
          rows={2}
          value={typed}
          onChange={(event) => take(event.target.value)}
          spellCheck={false}
          data-same={typed ? same : undefined}
        />
      </label>
      {typed && (
        <p className={same ? "ok" : "bad"} role="status">
          <Glyph shape={same ? "runs" : "down"} />{" "}
          {same ? "The fingerprints match in all 64 digits." : "The fingerprints differ. Do not approve this request."}
        </p>
      )}
      <div className="row wrap">
        <ActionButton
          action={approve(asked.request)}
          label={`Approve ${asked.name}`}
          look="pri"
          not={typed && !same ? "The fingerprints differ." : undefined}
        />
        <ActionButton action={reject(asked.request)} />
      </div>
      <Cmd text={approve(asked.request).command} />
    </section>
  );
}
