//! Proposals: changes of API keys that wait for the approval of a person.

import { useState } from "react";
import { may } from "../../api/action";
import { remove } from "../../api/actions";
import { OPERATIONS } from "../../api/document";
import { useConnection } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Page } from "../../app/Page";
import { ActionButton } from "../../components/ActionButton";
import { Failed, Time, Waiting } from "../../components/basics";
import { OperationDialog } from "../../forms/OperationDialog";
import { upper } from "../../lib/format";

const APPROVE = OPERATIONS.find(({ id }) => id === "approveProposal")!;

export function ProposalsPage() {
  const { resources, ready, error, retry } = useResources("proposal");
  const mayWrite = may(useConnection().identity?.scope, "write");
  // The dialog outlives the button: a proposal counts as approved while its job still runs, and can fail.
  const [chosen, choose] = useState<Resource>();
  return (
    <Page title="Proposals" isNow>
      <div className="stack">
        <h1 className="say">Proposals</h1>
        <p className="s2">
          Changes of API keys that wait for approval. A proposal is stale after one of its objects has changed.
        </p>
        {!ready && (error ? <Failed error={error} retry={retry} /> : <Waiting />)}
        {ready && !resources.length && <p className="nothing">No proposals.</p>}
        <ul className="lines">
          {resources.map((proposal) => {
            const { uid, name, state, spec } = proposal;
            return (
              <li key={uid} className="row entry proposal">
                <span className="grow wrapped">
                  <b>{upper(spec.summary)}</b>
                  <small className="s3 small">
                    <span className={state === "pending" ? "warn" : undefined}>{state}</span>
                    {spec.approved_by && ` by ${spec.approved_by}`} · key {spec.key} · {name} · until{" "}
                    <Time ms={spec.until_ms} />
                  </small>
                </span>
                {state === "pending" && mayWrite && (
                  <button type="button" className="btn s" aria-haspopup="dialog" onClick={() => choose(proposal)}>
                    Approve…
                  </button>
                )}
                <ActionButton action={remove("proposal", name)} look="s" />
              </li>
            );
          })}
        </ul>
      </div>
      {chosen && <OperationDialog operation={APPROVE} resource={chosen} close={() => choose(undefined)} />}
    </Page>
  );
}
