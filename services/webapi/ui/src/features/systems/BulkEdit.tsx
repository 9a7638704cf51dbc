//! The form that changes the same fields of several systems. Each system has its own plan.

import { IconPencil } from "@tabler/icons-react";
import { change } from "../../api/actions";
import { kindInfo } from "../../api/document";
import type { Resource } from "../../api/resource";
import { Effect } from "../../components/Effect";
import { type Field, toField } from "../../forms/fields";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { usePlan } from "../../forms/usePlan";
import { listed, some } from "../../lib/format";
import { fieldsIn, type JsonObject } from "../../lib/spec";

/** Plans that are requested. The other systems are checked when they are changed. */
const PLANS_MAX = 20;

/** An empty control keeps the value of each system, so no control shows a default. */
const optional = (field: Field): Field => ({
  ...field,
  ...(field.type === "object" && { fields: field.fields.filter((one) => !one.isImmutable).map(optional) }),
  default: undefined,
  isNullable: true,
  isRequired: false,
});
const ROOT = optional(toField("", { properties: { spec: kindInfo("system")?.spec ?? {} } }));

interface Props {
  systems: Resource<"system">[];
  save: (patch: JsonObject) => void;
  close: () => void;
}

export default function BulkEdit({ systems, save, close }: Props) {
  const title = `Edit ${some(systems.length, "system")}`;
  const effects = (value: JsonObject) => (
    <>
      {systems.slice(0, PLANS_MAX).map((system) => (
        <SystemPlan key={system.uid} system={system} patch={fieldsIn(value.spec)} />
      ))}
      {systems.length > PLANS_MAX && <Effect title={`${systems.length - PLANS_MAX} more are not checked in advance`} />}
    </>
  );
  return (
    <SchemaDialog title={title} close={close} isFlow>
      <SchemaForm
        id="several systems"
        root={ROOT}
        initial={{ spec: {} }}
        action={() => undefined}
        label="Save"
        hasPlan={false}
        about="Only the fields that you fill in are changed."
        flow={{ fieldOf: () => "", effects }}
        done={(_none, { spec }) => {
          if (Object.keys(fieldsIn(spec)).length) save(fieldsIn(spec));
          close();
        }}
        cancel={close}
      />
    </SchemaDialog>
  );
}

function SystemPlan({ system, patch }: { system: Resource<"system">; patch: JsonObject }) {
  const verdict = usePlan(Object.keys(patch).length ? change(system, patch as object) : undefined);
  const [error] = verdict?.errors ?? [];
  const { changes = [], restart = [] } = verdict?.plan?.changes[0] ?? {};
  if (error) return <Effect title={system.name}>{error.message}</Effect>;
  return (
    <Effect icon={IconPencil} title={system.name}>
      {verdict?.unavailable ?? (changes.length ? `changes ${listed(changes.map(({ path }) => path))}` : "no change")}
      {restart.length > 0 && ", after its next restart"}
    </Effect>
  );
}
