//! The types of the API, generated from `openapi.json` by `npm run types`, and everything that the document omits or
//! gets wrong. No other file describes data of `/v1`. The compiler cannot compare the types below with the Rust code:
//! change them with it, and delete each one as soon as the document has it.

import type * as Api from "../../typegen/dist/schema";

export type * from "../../typegen/dist/schema";

/** Corrects the type of an optional field. */
type Retype<T, Field extends keyof T, Value> = Omit<T, Field> & { [F in Field]?: Value };

/** Marks fields with a default, which are optional in the document but part of every response. */
type WithDefaults<T, Field extends keyof T> = T & Required<Pick<T, Field>>;

export type StoredBackup = WithDefaults<Api.StoredBackup, "statistics">;
export const toStoredBackup = (backup: Api.StoredBackup) => backup as StoredBackup;

interface CompleteSpecs {
  system: WithDefaults<Api.SystemSpec, "cpus" | "memory_bytes">;
  rule: WithDefaults<Api.RuleSpec, "for_s">;
  schedule: WithDefaults<Api.ScheduleSpec, "every_s">;
  window: WithDefaults<Api.WindowSpec, "for_s">;
}

// Kinds without a path of their own. `days` comes from `services/backup/src/monitor.rs`.

interface IrregularObjects {
  node: { spec: Api.NodeSpec; status: Api.NodeStatus; stats: Api.NodeStats };
  job: Api.ReportedJob;
  service: Api.Unit & { spec: object };
  backup: { spec: object; status: Api.BackupStatus; stats: { days: string } };
  replica: { spec: object; status: Api.ReplicaStatus; stats: Api.ReplicaStats };
  /** Its measurements are the body of its latest message. */
  source: { spec: object; status: Api.SourceStatus; stats: { [field: string]: unknown } };
}
type Objects = IrregularObjects & {
  [K in Exclude<Api.Kind, keyof IrregularObjects>]: Api.components["schemas"][TypeName<K>];
};

type StateOf<Status> = Status extends { state: infer State } ? State : "present" | "missing";

/** The types of each kind. `/v1/objects` and `/v1/watch` have none for `spec` and the data of `slots`. */
export type Kinds = {
  [K in Api.Kind]: {
    /** The spec in a request. */
    input: Objects[K]["spec"] & { notes?: Api.Notes };
    spec: (K extends keyof CompleteSpecs ? CompleteSpecs[K] : Objects[K]["spec"]) & { notes?: Api.Notes };
    status: NonNullable<Objects[K]["status"]>;
    stats: Partial<NonNullable<Objects[K]["stats"]>>;
    state: StateOf<NonNullable<Objects[K]["status"]>> | "unknown";
  };
};
export type Spec<K extends Api.Kind> = Kinds[K]["spec"];

/** A JSON merge patch, in which `null` removes a field. The document allows any object. */
export type Patch<T> = T extends unknown[] ? T : T extends object ? { [F in keyof T]?: Patch<T[F]> | null } : T;

export type DiskSpec = Api.Named_DiskSpec[string];
export type NicSpec = Api.Named_NicSpec[string];
export type FirewallRule = Api.Named_Rule[string];

/** The fields of `/v1/series`: measurements, and rates that the monitor computes. */
export type SeriesField =
  keyof Api.SystemStats | keyof Api.NodeStats | `${"read" | "written" | "rx" | "tx"}_bytes_per_s`;

/** The fields of an event's action that pages read: `crates/wire/model/src/entry.rs`. */
export interface EventAction {
  type: string;
  /** Of a move. */
  from?: string;
  to?: string;
  /** Of a change of an account. */
  change?: { change: string };
  /** Of a change of the membership. */
  command?: { type: string; name?: string };
}
export type Event = Retype<Api.Event, "action", EventAction | null>;
export const toEvent = (event: Api.Event) => event as Event;

// The events of watches, each as name and data. The document describes the streams as text.

export type ObjectEvent = ["put" | "delete", Api.Object] | ["synced", object];
export type LogEvent = ["event", Event];
export type JobEvent = ["job", Api.Job] | ["ended", Api.JobState];

/** `TemplateList` for `template-list`. */
type TypeName<K extends string> = K extends `${infer First}-${infer Rest}`
  ? `${Capitalize<First>}${Capitalize<Rest>}`
  : Capitalize<K>;
