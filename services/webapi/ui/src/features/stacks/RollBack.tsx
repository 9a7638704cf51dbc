//! The button that undoes the last update of an application. Its question shows the plan of the server.

import { useState } from "react";
import { act } from "../../api/action";
import { ActionButton, Confirm, useRun } from "../../components/ActionButton";
import { Said, Waiting } from "../../components/basics";
import { PlanList } from "../../forms/PlanList";
import { usePlan } from "../../forms/usePlan";
import { word } from "../../lib/spec";

export function RollBackButton({ name, not }: { name: string; not?: string }) {
  const run = useRun();
  const [isAsked, setAsked] = useState(false);
  const action = {
    ...act("updateStack", "Roll back", { name, rollback: true }),
    command: `acpctl stack update ${word(name)} --rollback`,
  };
  const verdict = usePlan(isAsked ? action : undefined);
  const refusal = verdict?.unavailable ?? verdict?.errors[0]?.message;
  return (
    <>
      <ActionButton action={action} not={not} shared={{ ...run, run: async () => setAsked(true) }} />
      {isAsked && (
        <Confirm
          title={`Roll back ${name}?`}
          about="It returns to the images and the data from before its last update."
          label={action.label}
          command={action.command}
          isReady={!!verdict?.plan && !verdict.isOutdated}
          yes={() => void run.run(action)}
          close={() => setAsked(false)}
        >
          {verdict?.plan && <PlanList plan={verdict.plan} />}
          {refusal && (
            <p className="form-error" role="alert">
              <Said text={refusal} />
            </p>
          )}
          {!verdict && <Waiting />}
        </Confirm>
      )}
    </>
  );
}
