//! The recovery of a pool that has failed on a node: its plan, and the confirmation.

import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { type Action, act } from "../../api/action";
import { READ, sendPlan } from "../../api/client";
import { planPost } from "../../api/request";
import { ActionButton } from "../../components/ActionButton";
import { Checkbox, Failed, Said, Waiting } from "../../components/basics";
import { upper } from "../../lib/format";
import { word } from "../../lib/spec";

const recovery = (name: string, on: string): Action => ({
  ...act("recoverPool", "Recover", { name, on }),
  command: `acpctl recover pool ${word(name)} --on ${word(on)}`,
});

export function RecoverPool({ name, node }: { name: string; node: string }) {
  const [isLost, setLost] = useState(false);
  const plan = useQuery({
    queryKey: [READ, "pool recovery", name, node],
    queryFn: () => sendPlan(planPost("/v1/pools/{name}/recover", { name }, { on: node })),
    retry: false,
    enabled: isLost,
  });
  return (
    <div className="stack">
      <label className="row">
        <Checkbox checked={isLost} change={() => setLost(!isLost)} />
        The data on {node} is lost, and its disk is replaced
      </label>
      {isLost && plan.error && <Failed error={plan.error} retry={() => void plan.refetch()} />}
      {isLost && plan.isLoading && <Waiting />}
      {isLost && plan.data && (
        <>
          <ul className="lines">
            {plan.data.effects?.map((effect) => (
              <li key={effect}>{upper(effect)}</li>
            ))}
            {plan.data.warnings?.map((warning) => (
              <li key={warning} className="warn">
                <Said text={upper(warning)} />
              </li>
            ))}
          </ul>
          <ActionButton action={recovery(name, node)} look="danger" />
        </>
      )}
    </div>
  );
}
