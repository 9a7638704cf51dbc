//! Asks before a remedy that has a risk or needs input, and shows its plan.

import type { Action } from "../api/action";
import { kindInfo, OPERATIONS, type Operation } from "../api/document";
import type { Remedy, Risk } from "../api/schema";
import { Said } from "../components/basics";
import { actionOf, operationOf } from "../lib/remedies";
import { fieldsIn, flagsOf, type JsonObject, switchesOf } from "../lib/spec";
import { type Field, fieldsBelow, toField } from "./fields";
import { SchemaDialog, SchemaForm } from "./SchemaForm";

const RISKS: Record<Risk, string> = {
  safe: "",
  disruptive: "This can affect running systems.",
  destructive: "This can cause a loss of data.",
};

const objectOf = (name: string, fields: Field[]): Field => ({ ...toField(name, {}, true), type: "object", fields });

/** The fields that the user must fill in. Errors point below `/spec` for a patch, so the form has its fields there. */
function rootOf({ inputs = [], method }: Remedy, operation?: Operation): Field {
  const isPatch = method === "PATCH";
  const schema = isPatch ? kindInfo(operation?.kind ?? "")?.spec : operation?.body;
  const fields = fieldsBelow(toField("", schema ?? {}))
    .filter(({ name }) => inputs.includes(name))
    .map((field) => ({ ...field, isRequired: true, isMain: true, default: undefined }));
  return objectOf("", isPatch && fields.length ? [objectOf("spec", fields)] : fields);
}

/** The request with the user's input. The command of the remedy only has placeholders for it. */
function completed(remedy: Remedy, operation: Operation | undefined, value: JsonObject): Action {
  const action = actionOf(remedy);
  if (!remedy.inputs?.length) return action;
  const body = remedy.method === "PATCH" ? fieldsIn(value.spec) : value;
  const words =
    remedy.method === "PATCH"
      ? ["acpctl", operation?.kind, "set", action.path.split("/").pop(), ...flagsOf(body)]
      : [remedy.command, ...switchesOf(Object.fromEntries(remedy.inputs.map((name) => [name, body[name]])))];
  return { ...action, body, command: words.join(" ") };
}

export default function RemedyDialog({
  remedy,
  done,
  close,
}: {
  remedy: Remedy;
  done?: () => void;
  close: () => void;
}) {
  const operation = OPERATIONS.find(({ id }) => id === operationOf(remedy));
  const isPatch = remedy.method === "PATCH";
  const body = fieldsIn(remedy.body);
  return (
    <SchemaDialog title={remedy.label} close={close}>
      <SchemaForm
        id={remedy.command}
        root={rootOf(remedy, operation)}
        initial={isPatch ? { spec: body } : body}
        action={(value) => completed(remedy, operation, value)}
        label={remedy.label}
        hasPlan={!!operation?.hasPlan}
        isDanger={remedy.risk === "destructive"}
        about={<Said text={`${isPatch ? "" : (operation?.about ?? "")} ${RISKS[remedy.risk]}`.trim()} />}
        done={() => {
          done?.();
          close();
        }}
        cancel={close}
      />
    </SchemaDialog>
  );
}
