//! Creates or edits a declared object of any kind.

import { useState } from "react";
import { type Action, asCurl } from "../api/action";
import { type KindInfo, kindInfo, type Operation } from "../api/document";
import { inWords, isSavedAnyway } from "../api/problem";
import { fill, hasField } from "../api/request";
import type { Resource } from "../api/resource";
import { useResources } from "../api/resources";
import { fullName } from "../api/rights";
import type { Kind, SystemSpec } from "../api/schema";
import { Said, Waiting } from "../components/basics";
import { listed, ownTimeZone, upper } from "../lib/format";
import { fieldsIn, flagsOf, type JsonObject, patchBack, word } from "../lib/spec";
import type { FormState } from "./context";
import { childOf, type Field, fieldsBelow, toField } from "./fields";
import { SchemaForm } from "./SchemaForm";
import { concealed, differ } from "./values";

/** `acpctl` has no options for these kinds, and reads the settings of cloud-init from files. */
const WITHOUT_OPTIONS: Kind[] = ["alarm", "certificate", "manifest", "stack"];
const hasOptions = (kind: Kind, spec: JsonObject): boolean =>
  !WITHOUT_OPTIONS.includes(kind) && !(hasField<SystemSpec>(spec, "vm") && spec.vm?.cloud_init);

/** The command never shows a secret, and a request with one is not part of the script of changes. */
function creation({ kind }: KindInfo, { path, scope }: Operation, root: Field, value: JsonObject): Action {
  const body: JsonObject = value.name ? { ...value, name: fullName(String(value.name)) } : value;
  const request = { method: "POST", path, body } as const;
  const shown = fieldsIn(concealed(root, body));
  const [spec, isJob] = [fieldsIn(shown.spec), body.start === true];
  const words = [
    "acpctl",
    kind,
    "create",
    word(String(body.name ?? "NAME")),
    ...flagsOf(spec),
    ...(isJob ? ["--start"] : []),
  ];
  const command = hasOptions(kind, spec) ? words.join(" ") : asCurl({ ...request, body: shown });
  return { ...request, label: "Create", scope, isJob, command, hasSecret: differ(body, shown) };
}

/** Sends only the changed fields. The server refuses them if the object has a newer version than this page knows. */
function change(resource: Resource, { path, scope }: Operation, root: Field, patch: JsonObject): Action | undefined {
  const { kind, name, version } = resource;
  if (!Object.keys(patch).length) return undefined;
  const request = { method: "PATCH", path: fill(path, { name, if_version: version }), body: patch } as const;
  const shown = fieldsIn(concealed(childOf(root, "spec"), patch));
  const words = ["acpctl", kind, "set", word(name), ...flagsOf(shown)];
  const command = hasOptions(kind, shown) ? words.join(" ") : asCurl({ ...request, body: shown });
  return { ...request, label: "Save", scope, command, hasSecret: differ(patch, shown) };
}

/** The fields of a request for a new object, with its name first. */
function newObject(create: Operation): Field {
  const root = toField("", create.body ?? {});
  const fields = fieldsBelow(root).map((one) => (one.name === "name" ? { ...one, description: "" } : one));
  return { ...root, type: "object", fields };
}

export interface ObjectFormProps {
  kind: Kind;
  /** The ID of the object to edit; absent: a new one is created. */
  uid?: string;
  /** Suggested values for a new object, or suggested changes of an existing one. */
  initial?: { name?: string; spec?: object };
  /** Forms with different suggestions keep their input apart by this. */
  variant?: string;
  featured?: FormState["featured"];
  /** Gets the name of the object after it was saved. */
  done?: (name: string) => void;
  close: () => void;
}

export function ObjectForm({ kind, uid, initial, variant = "", featured, done, close }: ObjectFormProps) {
  const info = kindInfo(kind)!;
  const { resources, ready } = useResources(kind);
  /** An object that was saved although its nodes could not apply it. From then on the form edits it. */
  const [unapplied, setUnapplied] = useState<{ name: string; reason: string; attempt: number }>();
  const resource = resources.find((one) => (unapplied ? one.name === unapplied.name : one.uid === uid));
  const nameOf = (value: JsonObject) => resource?.name ?? fullName(String(value.name));
  const common = {
    featured,
    cancel: close,
    done: (_answer: unknown, value: JsonObject) => {
      done?.(nameOf(value));
      close();
    },
    failed: (error: unknown, value: JsonObject) => {
      if (!isSavedAnyway(error)) return false;
      setUnapplied({ name: nameOf(value), reason: inWords(error), attempt: (unapplied?.attempt ?? 0) + 1 });
      return true;
    },
  };
  const { create, edit } = info;
  if (!uid && !unapplied && create) {
    const root = newObject(create);
    const hasDefaults = fieldsBelow(root).some(({ name }) => name === "defaults");
    return (
      <SchemaForm
        {...common}
        id={`new ${kind} ${initial?.name ?? ""} ${variant}`}
        root={root}
        initial={{
          ...initial,
          spec: { ...(kind === "schedule" && { time_zone: ownTimeZone() }), ...initial?.spec },
          ...(hasDefaults && { defaults: true }),
        }}
        action={(value) => creation(info, create, root, value)}
        label="Create"
        hasPlan={create.hasPlan}
        about={info.about}
      />
    );
  }
  const notice = unapplied && <Unapplied resource={resource} reason={unapplied.reason} />;
  if (!resource || !edit)
    return notice || (ready ? <p className="s2">This {kind} does not exist any more.</p> : <Waiting />);
  const root = toField("", { properties: { spec: info.spec } });
  return (
    <SchemaForm
      {...common}
      key={`edit ${unapplied?.attempt}`}
      id={resource.uid + variant}
      suggested={unapplied ? undefined : initial}
      root={root}
      initial={{ spec: resource.spec }}
      action={(value, base) => change(resource, edit, root, patchBack(fieldsIn(value.spec), fieldsIn(base.spec)))}
      label="Save"
      hasPlan={edit.hasPlan}
      isEdit
      about={notice || info.about}
    />
  );
}

function Unapplied({ resource, reason }: { resource?: Resource; reason: string }) {
  const failed = resource?.places.filter((place) => place.reason) ?? [];
  return (
    <p className="warn" role="alert">
      <b>Saved, but not applied{failed.length > 0 && ` on ${listed(failed.map((place) => place.node))}`}.</b>{" "}
      <Said text={upper(failed[0]?.reason ?? reason)} />
    </p>
  );
}
