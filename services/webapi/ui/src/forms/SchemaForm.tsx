//! The form for any spec or verb. Only the server validates: its plan is shown, and its errors appear at their fields.

import { Modal, SegmentedControl } from "@mantine/core";
import { useEffect, useRef, useState } from "react";
import type { Action } from "../api/action";
import type { ApiResponse } from "../api/connection";
import type { Job, Kind, Plan } from "../api/schema";
import { perform, stepOf, useObstacle } from "../components/ActionButton";
import { Said, Waiting } from "../components/basics";
import { Cmd } from "../components/Cmd";
import { ErrorBoundary, onDemand } from "../components/ErrorBoundary";
import { Remedies } from "../components/Remedies";
import { listed, upper } from "../lib/format";
import { useIsPhone } from "../lib/hooks";
import { remediesOf } from "../lib/remedies";
import { fieldsIn, type JsonObject, merged, patchBack } from "../lib/spec";
import { Fields } from "./Control";
import { type FieldError, FormContext, type FormState } from "./context";
import { type Field, fieldsBelow } from "./fields";
import { ObjectForm } from "./ObjectForm";
import { PlanList } from "./PlanList";
import { useDraft } from "./useDraft";
import { errorsOf, planAgain, usePlan, type Verdict } from "./usePlan";
import { conflicts, controlOf, keysOf, missingFields } from "./values";

const YamlEditor = onDemand(() => import("./YamlEditor"));

export interface SchemaFormProps {
  /** Identifies the input, which is kept when the dialog is closed. */
  id: string;
  root: Field;
  initial: JsonObject;
  /** Changes of `initial` that the form begins with, as a merge patch. */
  suggested?: JsonObject;
  /** The request for a value. `base`: the value before the first change. `undefined`: nothing has changed. */
  action: (value: JsonObject, base: JsonObject) => Action | undefined;
  /** The text of the primary button. */
  label: string;
  hasPlan: boolean;
  /** The whole plan is shown, and the request cannot be sent before. */
  needsReview?: boolean;
  /** `initial` is the current state of an object, which others can change meanwhile. */
  isEdit?: boolean;
  isDanger?: boolean;
  featured?: FormState["featured"];
  about?: React.ReactNode;
  done: (answer: ApiResponse | undefined, value: JsonObject) => void;
  /** Returns whether it has handled the error, which ends this form. */
  failed?: (error: unknown, value: JsonObject) => boolean;
  cancel: () => void;
  /** It is a guided flow: its fields are not those of the request, and the plan stands beside them. */
  flow?: Flow;
}

export interface Flow {
  /** The pointer of the field that shows an error of the server. */
  fieldOf: (error: FieldError) => string;
  /** Precedes the fields. */
  above?: React.ReactNode;
  /** Why the form cannot be sent yet. */
  not?: (value: JsonObject) => string | undefined;
  /** Follows the fields. `check` marks the required fields without a value, and returns whether there are none. */
  below?: (value: JsonObject, check: () => boolean, set: (value: JsonObject) => void) => React.ReactNode;
  /** The fields for a value, if they depend on it. */
  rootOf?: (value: JsonObject) => Field;
  /** Returns the value with the fields that a plan asks for, or nothing if it has them. */
  complete?: (value: JsonObject, details: Plan["details"]) => JsonObject | undefined;
  /** A second button, which sends the value with these fields. */
  other?: { label: string; fields: JsonObject };
  /** The items of “What happens”. */
  effects: (value: JsonObject, plan?: Plan) => React.ReactNode;
}

/** The state of a form: its input, the verdict of the server, and the request that is running. */
const differs = (one: JsonObject, other: JsonObject) => JSON.stringify(one) !== JSON.stringify(other);

function useForm({ id, initial, suggested, action, hasPlan, isEdit, done, failed, flow, ...props }: SchemaFormProps) {
  const draft = useDraft(id, initial, suggested);
  const root = flow?.rootOf?.(draft.value) ?? props.root;
  const [running, setRunning] = useState<{ action: Action; job?: Job }>();
  /** Why the last attempt has failed, until the next change. */
  const [refusal, setRefusal] = useState<{ errors: FieldError[]; value: JsonObject }>();
  const request = running?.action ?? action(draft.value, draft.base);
  const missing = missingFields(root, draft.value);
  const overlaps = isEdit && !running ? conflicts(draft.base, draft.value, initial) : [];
  const verdict = usePlan(hasPlan && !missing.length ? request : undefined);
  const completed = verdict && !verdict.isOutdated && !running && flow?.complete?.(draft.value, verdict.details);
  const rebase = () => {
    const value = fieldsIn(merged(initial, patchBack(draft.value, draft.base)));
    draft.update({ value, base: initial, yaml: undefined });
    // A request that has failed can have changed the object itself.
    setRefusal((last) => (last?.value === draft.value ? { ...last, value } : last));
  };
  // A flow sends all its fields, so those that the user has not changed must follow the object.
  const isBehind = flow && isEdit && !running && !overlaps.length && differs(draft.base, initial);
  useEffect(() => {
    if (isBehind) rebase();
    else if (completed) draft.update({ value: completed });
  });
  const isOpen = useRef(true);
  useEffect(() => {
    isOpen.current = true;
    return () => {
      isOpen.current = false;
    };
  }, []);

  const refuse = (errors: FieldError[]) => setRefusal({ errors, value: draft.value });
  const check = () => {
    if (missing.length) refuse(missing.map(([field, { title }]) => ({ field, message: `${title} is required.` })));
    return !missing.length;
  };
  const submit = async (fields?: JsonObject) => {
    if (running || flow?.not?.(draft.value)) return;
    if (draft.yaml?.error || overlaps.length) return refuse([]);
    if (!check()) return;
    const sent = fields ? action({ ...draft.value, ...fields }, draft.base) : request;
    if (sent) setRunning({ action: sent });
    try {
      const answer = sent && (await perform(sent, (job) => setRunning({ action: sent, job })));
      draft.forget();
      if (isOpen.current) done(answer, draft.value);
    } catch (error) {
      if (failed?.(error, draft.value)) draft.forget();
      else refuse(errorsOf(error));
    } finally {
      setRunning(undefined);
    }
  };
  const isRefused = refusal?.value === draft.value && refusal.errors.length > 0;
  const errors = isRefused ? refusal.errors : running ? [] : (verdict?.errors ?? []);
  const recheck = () => {
    setRefusal(undefined);
    planAgain();
  };
  return { root, draft, request, running, missing, overlaps, verdict, errors, refusal, submit, check, recheck, rebase };
}

export function SchemaForm(props: SchemaFormProps) {
  const { isEdit = false, featured = {}, about, flow } = props;
  const form = useForm(props);
  const { root, draft, refusal } = form;
  const [isYaml, setYaml] = useState(!!draft.yaml);
  const [nested, setNested] = useState<{ kind: Kind; done: (name: string) => void }>();
  const element = useRef<HTMLFormElement>(null);
  useEffect(() => {
    if (refusal) element.current?.querySelector<HTMLElement>("[aria-invalid=true], [data-invalid]")?.focus();
  }, [refusal]);

  const fieldOf = (error: FieldError) => flow?.fieldOf(error) || (error.field ?? "");
  const errors = form.errors.map((one) => ({ ...one, field: controlOf(root, draft.value, fieldOf(one)) }));
  const general = draft.yaml?.error ? [{ message: draft.yaml.error }] : errors.filter((one) => isYaml || !one.field);
  const show = (view: string) => {
    // The form cannot show a broken text, and would lose it.
    if (draft.yaml?.error) return;
    if (draft.yaml) draft.update({ yaml: undefined });
    setYaml(view === "YAML");
  };
  const keepMine = () => {
    form.rebase();
    setYaml(false);
  };
  const onSubmit = (event: React.SyntheticEvent) => {
    event.preventDefault();
    // The form of a remedy can be inside another form.
    event.stopPropagation();
    void form.submit();
  };
  return (
    <>
      <form
        ref={element}
        className={flow ? "schema-form flow" : "schema-form"}
        hidden={!!nested}
        onSubmit={onSubmit}
        noValidate
      >
        <div className="form-main">
          <div className="row top-aligned">
            <div className="s2 grow wrapped">{about}</div>
            {fieldsBelow(root).length > 0 && !flow && (
              <SegmentedControl
                aria-label="View"
                data={["Form", "YAML"]}
                value={isYaml ? "YAML" : "Form"}
                onChange={show}
              />
            )}
          </div>
          {draft.isRestored && <p className="s3 small">Your unsaved input was kept. Cancel discards it.</p>}
          {flow?.above}
          <Overlaps pointers={form.overlaps} keep={keepMine} />
          {general.map(({ message }) => (
            <p key={message} className="form-error" role="alert" data-invalid tabIndex={-1}>
              <Said text={message} />
            </p>
          ))}
          {isYaml ? (
            <YamlEditor root={root} draft={draft} errors={form.errors} update={draft.update} fallback={<Waiting />} />
          ) : (
            <FormContext value={{ errors, isEdit, featured, createNew: (kind, done) => setNested({ kind, done }) }}>
              <Fields
                field={root}
                pointer=""
                value={draft.value}
                set={(next) => draft.update({ value: fieldsIn(next) })}
              />
            </FormContext>
          )}
          {props.needsReview && form.verdict?.plan && <PlanList plan={form.verdict.plan} />}
          {flow?.below?.(draft.value, form.check, (value) => draft.update({ value }))}
        </div>
        {flow && (
          <section className="flow-plan" aria-label="What happens" aria-busy={!!form.verdict?.isOutdated}>
            <h3>What happens</h3>
            <ul className="effects">{flow.effects(draft.value, form.verdict?.plan)}</ul>
          </section>
        )}
        <Footer {...props} form={form} />
      </form>
      {nested && (
        <section className="stack">
          <h3 className="box-title">New {nested.kind}</h3>
          <ObjectForm kind={nested.kind} done={nested.done} close={() => setNested(undefined)} />
        </section>
      )}
    </>
  );
}

function Overlaps({ pointers, keep }: { pointers: string[]; keep: () => void }) {
  if (!pointers.length) return null;
  return (
    <p className="warn small wrapped" role="alert" data-invalid tabIndex={-1}>
      Somebody else has changed {listed(pointers.map((one) => keysOf(one).slice(1).join(".") || one.slice(1)))} too.{" "}
      <button type="button" className="btn s" onClick={keep}>
        Keep my values
      </button>
    </p>
  );
}

function Footer({
  form,
  label,
  isDanger,
  needsReview,
  flow,
  cancel,
}: SchemaFormProps & { form: ReturnType<typeof useForm> }) {
  const { request, running, missing, errors, draft, verdict } = form;
  const lacksPlan = !!needsReview && (!verdict?.plan || !!verdict.isOutdated);
  const obstacleOf = useObstacle();
  const obstacle = flow?.not?.(draft.value) || (request && obstacleOf(request));
  const discard = () => {
    draft.forget();
    cancel();
  };
  const required = missing.length > 0 && `Required: ${listed(missing.map(([, field]) => field.title))}.`;
  return (
    <div className="form-foot stack">
      <div role="status" className="small wrapped form-verdict">
        {errors.length ? (
          <span className="bad">{errors.length > 1 ? `${errors.length} errors` : "One error"}; see above.</span>
        ) : (
          <span className="s2">
            {obstacle ||
              required ||
              (needsReview ? verdict?.unavailable : <Outcome verdict={verdict} isShort={!!flow} />)}
          </span>
        )}
      </div>
      <Remedies remedies={remediesOf(errors)} done={form.recheck} />
      {request && <Cmd text={request.command} />}
      <div className="row">
        <button
          type="submit"
          className={isDanger ? "btn danger" : "btn pri"}
          disabled={!!running || !!obstacle || lacksPlan}
          aria-busy={!!running}
        >
          {running ? stepOf(running.job) : label}
        </button>
        {flow?.other && !running && (
          <button
            type="button"
            className="btn"
            disabled={!!obstacle}
            onClick={() => void form.submit(flow.other?.fields)}
          >
            {flow.other.label}
          </button>
        )}
        <button type="button" className="btn quiet" onClick={discard}>
          {running ? "Close" : "Cancel"}
        </button>
      </div>
    </div>
  );
}

function sentencesOf({ changes, effects, warnings, unchecked }: Plan): string[] {
  const ofObjects = changes.flatMap(({ name, restart, data_loss: losses, warnings: own = [] }) => [
    ...own.map(upper),
    ...(restart.length ? [`${name} needs a restart for: ${restart.join(", ")}`] : []),
    ...(losses.length ? [`${name} loses ${losses.join(", ")}`] : []),
  ]);
  const open = unchecked.length ? [`Not checked: ${unchecked.join("; ")}`] : [];
  return [...ofObjects, ...[...effects, ...warnings].map(upper), ...open].map((one) => one.replace(/\.?$/, "."));
}

function Outcome({ verdict, isShort }: { verdict?: Verdict; isShort: boolean }) {
  if (verdict?.unavailable) return `The input could not be checked: ${verdict.unavailable}. You can still send it.`;
  return verdict?.plan && ((!isShort && sentencesOf(verdict.plan).join(" ")) || "Checked: no errors.");
}

/** The dialog around a form. Its first control gets the focus. */
export function SchemaDialog({
  title,
  close,
  isFlow,
  children,
}: {
  title: string;
  isFlow?: boolean;
  close: () => void;
  children: React.ReactNode;
}) {
  const isPhone = useIsPhone();
  const markFirst = (body: HTMLElement | null) =>
    body?.querySelector(".fields :is(input, select, textarea):enabled")?.setAttribute("data-autofocus", "");
  return (
    <ErrorBoundary part="The dialog" isOver close={close}>
      <Modal
        opened
        onClose={close}
        title={<b>{title}</b>}
        size={isFlow ? 984 : 600}
        fullScreen={isPhone}
        className="schema-dialog"
      >
        <div ref={markFirst}>{children}</div>
      </Modal>
    </ErrorBoundary>
  );
}
