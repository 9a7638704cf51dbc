//! The dialog for any operation: it asks for parameters and body, follows the job, and ends with the result.

import { useState } from "react";
import { type Action, asCurl, commandOf } from "../api/action";
import type { ApiResponse } from "../api/connection";
import { isDeletion, kindInfo, type Operation, titleOf } from "../api/document";
import { fill, hasField } from "../api/request";
import type { Resource } from "../api/resource";
import { fullName } from "../api/rights";
import type { Accepted } from "../api/schema";
import { Said } from "../components/basics";
import { upper } from "../lib/format";
import { fieldsIn, type JsonObject, word } from "../lib/spec";
import { type Field, fieldsBelow, toField } from "./fields";
import { SchemaDialog, SchemaForm } from "./SchemaForm";
import { concealed, differ } from "./values";

const isRenaming = ({ path }: Operation): boolean => path.endsWith("/rename");

/** Operations that change other objects than their form names. */
const REVIEWED = ["approveProposal", "undoChanges", "recoverSite"];

/** The parameters that the form asks for. An object gives its name, and the server finds its node. */
const parametersOf = ({ parameters }: Operation, resource?: Resource) =>
  resource ? parameters.slice(1).filter(({ name }) => name !== "node") : parameters;

function rootOf(operation: Operation, resource?: Resource): Field {
  const parameters = parametersOf(operation, resource).map(({ name, ...schema }) =>
    toField(name, { ...schema, "x-ref": kindInfo(name)?.kind }, operation.path.includes(`{${name}}`)),
  );
  const body = operation.body ? fieldsBelow(toField("", operation.body)) : [];
  const fields = [...parameters, ...body].sort((a, b) => Number(b.isRequired) - Number(a.isRequired));
  return { ...toField("", {}), type: "object", fields };
}

function commandFor(operation: Operation, parameters: JsonObject, body: JsonObject): string | undefined {
  const { kind, command, path, pathFields } = operation;
  const { node, ...others } = parameters;
  const on = path.includes("{node}") || !node ? undefined : String(node);
  const named = Object.entries(on ? others : parameters).map(([name, value]) => [pathFields?.[name] ?? name, value]);
  if (operation.id === "approveProposal") return `acpctl --yes proposal approve ${word(String(parameters.name))}`;
  if (operation.id === "undoChanges") return commandOf({ command: "--yes undo", words: [] }, body);
  if (command) return commandOf(operation, { ...Object.fromEntries(named), ...body }, on);
  const name = word(String(parameters.name));
  if (kind && isRenaming(operation)) return `acpctl ${kind} rename ${name} ${word(String(body.name ?? "NAME"))}`;
  return kind && isDeletion(operation) ? `acpctl --yes ${kind} delete ${name}` : undefined;
}

function actionOf(operation: Operation, root: Field, value: JsonObject, resource?: Resource): Action {
  const { scope, isJob, method, path } = operation;
  const asked = parametersOf(operation, resource).map(({ name }) => name);
  const pick = (all: unknown, isParameter: boolean) =>
    Object.fromEntries(Object.entries(fieldsIn(all)).filter(([name]) => asked.includes(name) === isParameter));
  const parameters = { ...(resource && { [operation.parameters[0]!.name]: resource.name }), ...pick(value, true) };
  const named = isRenaming(operation) && value.name ? { ...value, name: fullName(String(value.name)) } : value;
  const [body, shown] = [pick(named, false), pick(concealed(root, named), false)];
  const request = { method: method === "DELETE" ? method : "POST", path: fill(path, parameters) } as const;
  const withBody = (fields: JsonObject) => ({ ...request, body: operation.body && fields });
  return {
    ...withBody(body),
    label: titleOf(operation, resource?.kind),
    scope,
    isJob,
    hasSecret: differ(body, shown),
    command: commandFor(operation, parameters, shown) ?? asCurl(withBody(shown)),
  };
}

interface Props {
  operation: Operation;
  /** The object that the first parameter names. */
  resource?: Resource;
  /** Values that the form begins with. */
  initial?: JsonObject;
  close: () => void;
}

export function OperationDialog({ operation, resource: current, initial = {}, close }: Props) {
  // The watch can report a new name before the response arrives.
  const [resource] = useState(current);
  const [answer, setAnswer] = useState<ApiResponse>();
  const root = rootOf(operation, resource);
  const label = titleOf(operation, resource?.kind);
  const leaves = resource && isDeletion(operation) && kindInfo(resource.kind)?.leaves;
  // The list shows the result of these.
  const isPlain = isRenaming(operation) || isDeletion(operation);
  return (
    <SchemaDialog title={resource ? `${label}: ${resource.kind} ${resource.name}` : label} close={close}>
      {answer ? (
        <Result body={answer.body} close={close} />
      ) : (
        <SchemaForm
          id={`${operation.id} ${resource?.uid} ${JSON.stringify(initial)}`}
          root={root}
          initial={initial}
          action={(value) => actionOf(operation, root, value, resource)}
          label={label}
          hasPlan={operation.hasPlan}
          needsReview={REVIEWED.includes(operation.id)}
          isDanger={operation.method === "DELETE"}
          about={<Said text={leaves ? `Deletes the ${resource.kind}. ${upper(leaves)}.` : operation.about} />}
          done={(answer) => (isPlain && resource ? close() : setAnswer(answer))}
          cancel={close}
        />
      )}
    </SchemaDialog>
  );
}

function Result({ body, close }: { body: unknown; close: () => void }) {
  const hasData = Object.keys(fieldsIn(body)).length > 0 && !hasField<Accepted>(body, "job");
  return (
    <div className="stack">
      <p role="status">Done.</p>
      {hasData && <pre className="cmd">{JSON.stringify(body, null, 2)}</pre>}
      <button type="button" className="btn pri" autoFocus onClick={close}>
        OK
      </button>
    </div>
  );
}
