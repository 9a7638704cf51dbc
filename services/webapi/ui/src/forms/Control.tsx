//! The control for a field of any type, and the controls that contain others: objects, named parts and lists of objects.

import { Input } from "@mantine/core";
import { IconPlus, IconX } from "@tabler/icons-react";
import { use, useState } from "react";
import { Said } from "../components/basics";
import { fieldsIn } from "../lib/spec";
import { type ControlProps, FormContext, useError } from "./context";
import { type Field, type FieldOf, fieldsBelow, toField } from "./fields";
import {
  BooleanControl,
  ChoiceControl,
  ChoicesControl,
  ReferenceControl,
  ReferencesControl,
  TextControl,
  TextsControl,
} from "./inputs";
import { below, differ, isWithin } from "./values";

function Control(props: ControlProps) {
  const control = controlFor(props);
  return control && <div data-pointer={props.pointer}>{control}</div>;
}

function controlFor({ field, ...props }: ControlProps): React.ReactNode {
  switch (field.type) {
    case "text":
    case "integer":
      if (field.ref) return <ReferenceControl {...props} field={field} kind={field.ref} />;
      return <TextControl {...props} field={field} />;
    case "boolean":
      if (!field.isNullable) return <BooleanControl {...props} field={field} />;
      return <ChoiceControl {...props} field={{ ...field, type: "boolean" }} />;
    case "choice":
      return <ChoiceControl {...props} field={field} />;
    case "list":
      if (field.item.type === "choice") return <ChoicesControl {...props} field={field} choices={field.item.choices} />;
      if (field.item.type !== "text") return <Items {...props} field={field} />;
      if (field.ref) return <ReferencesControl {...props} field={field} kind={field.ref} />;
      return <TextsControl {...props} field={field} />;
    case "map":
      return <NamedParts {...props} field={field} />;
    case "object":
      return <Section {...props} field={field} />;
    case "unknown":
      return null;
  }
}

/** One control for each of these fields of an object. An object without values is removed. */
function controlsOf(fields: Field[], { pointer, value, set }: ControlProps) {
  const own = fieldsIn(value);
  const change = (name: string, next: unknown) => {
    const entries = Object.entries({ ...own, [name]: next }).filter(([, one]) => one !== undefined);
    set(entries.length ? Object.fromEntries(entries) : undefined);
  };
  return fields.map((one) => {
    const props = { field: one, pointer: below(pointer, one.name), value: own[one.name] };
    // The fields of a spec stand directly in the form.
    return props.pointer === "/spec" ? (
      <Fields key={one.name} {...props} set={(next) => change(one.name, next ?? {})} isFolded />
    ) : (
      <Control key={one.name} {...props} set={(next) => change(one.name, next)} />
    );
  });
}

/** So many fields are not worth folding. */
const FEW_FIELDS = 6;

/** The fields of an object. `isFolded`: those that are rarely needed and have no value are under “All settings”. */
export function Fields({ isFolded, ...props }: ControlProps & { isFolded?: boolean }) {
  const { featured, isEdit } = use(FormContext);
  const all = fieldsBelow(props.field);
  // A field does not move while it is edited.
  const [first] = useState(fieldsIn(props.value));
  const isMain = (one: Field) =>
    !isFolded ||
    all.length <= FEW_FIELDS ||
    one.isMain ||
    below(props.pointer, one.name) in featured ||
    (one.name in first && first[one.name] !== one.default);
  // Suggested values of a new object are sent, so they have to be in view.
  const rank = (one: Field) => (one.isRequired ? 0 : !isEdit && one.name in first ? 1 : 2);
  const main = all.filter(isMain).sort((a, b) => (isFolded ? rank(a) - rank(b) : 0));
  const rest = all.filter((one) => !isMain(one));
  return (
    <div className="fields">
      {controlsOf(main, props)}
      {rest.length > 0 && (
        <Folded
          title={props.pointer === "/spec" ? "All settings" : "More settings"}
          pointers={rest.map((one) => below(props.pointer, one.name))}
        >
          <div className="fields">{controlsOf(rest, props)}</div>
        </Folded>
      )}
    </div>
  );
}

/** Opens by itself if one of these fields is featured or has an error, and then stays open. */
function Folded({ title, pointers, children }: { title: string; pointers: string[]; children: React.ReactNode }) {
  const { errors, featured } = use(FormContext);
  const [isOpen, setOpen] = useState(pointers.some((one) => one in featured));
  const hasError = errors.some(({ field }) => pointers.some((one) => isWithin(field ?? "", one)));
  if (hasError && !isOpen) setOpen(true);
  return (
    <details className="folded" open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{title}</summary>
      {isOpen && children}
    </details>
  );
}

/** The description of a group of controls, and an error that concerns the whole group. */
function About({ field, pointer }: Pick<ControlProps, "field" | "pointer">) {
  const error = useError(pointer);
  return (
    <>
      {field.description && (
        <Input.Description>
          <Said text={field.description} />
        </Input.Description>
      )}
      {error && (
        <Input.Error data-invalid tabIndex={-1}>
          <Said text={error} />
        </Input.Error>
      )}
    </>
  );
}

function Section(props: ControlProps) {
  return (
    <Folded title={props.field.title} pointers={[props.pointer]}>
      <div className="nested">
        <About {...props} />
        <Fields {...props} />
      </div>
    </Folded>
  );
}

const emptyOf = (item: Field): unknown => (item.type === "object" ? {} : item.type === "list" ? [] : "");

/** The controls of one part. A part without values stays. */
function Part({ field, pointer, value, set }: ControlProps) {
  const props = { pointer, value, set: (next: unknown) => set(next ?? emptyOf(field)) };
  if (field.type !== "object") return <Control {...props} field={{ ...field, title: "Value" }} />;
  return (
    <div data-pointer={pointer}>
      <About field={field} pointer={pointer} />
      <Fields {...props} field={field} isFolded />
    </div>
  );
}

function Group({ add, children, ...props }: ControlProps & { add: () => void; children: React.ReactNode }) {
  return (
    <fieldset className="parts">
      <legend>{props.field.title}</legend>
      <About {...props} />
      {children}
      <button type="button" className="btn s" aria-label={`Add to ${props.field.title}`} onClick={add}>
        <IconPlus size={14} stroke={1.75} /> Add
      </button>
    </fieldset>
  );
}

function Remove({ name, remove }: { name: string; remove: () => void }) {
  return (
    <button type="button" className="btn quiet s remove" aria-label={`Remove ${name}`} onClick={remove}>
      <IconX size={14} stroke={1.75} />
    </button>
  );
}

interface Row {
  id: number;
  key: string;
  /** The text in its field while another row has that name. */
  typed?: string;
  value: unknown;
}
const KEY = toField("name", { type: "string" });
const rowsOf = (value: unknown): Row[] =>
  Object.entries(fieldsIn(value)).map(([key, one], id) => ({ id, key, value: one }));
const partsOf = (rows: Row[]) => Object.fromEntries(rows.map(({ key, value }) => [key, value]));

/** Parts with names, like the disks of a system. A row keeps its name while the typed one belongs to another row. */
function NamedParts(props: ControlProps<FieldOf<"map">>) {
  const { field, pointer, value, set } = props;
  const [own, setRows] = useState(() => rowsOf(value));
  const rows = differ(partsOf(own), fieldsIn(value)) ? rowsOf(value) : own;
  const change = (next: Row[]) => {
    setRows(next);
    set(partsOf(next));
  };
  const edit = (row: Row, part: Partial<Row>) => change(rows.map((one) => (one === row ? { ...row, ...part } : one)));
  const rename = (row: Row, key: string) =>
    edit(row, key && rows.some((one) => one !== row && one.key === key) ? { typed: key } : { key, typed: undefined });
  const id = Math.max(-1, ...rows.map((row) => row.id)) + 1;
  return (
    <Group {...props} add={() => change([...rows, { id, key: "", value: emptyOf(field.item) }])}>
      {rows.map((row) => (
        <fieldset
          key={row.id}
          className={field.item.type === "object" ? "named-part" : "named-part pair-of-two"}
          aria-label={`${field.title}: ${row.key || "new"}`}
        >
          {controlFor({
            field: { ...KEY, ref: field.keyRef, title: field.keyRef ? `Name of the ${field.keyRef}` : KEY.title },
            pointer: `${below(pointer, row.key)}#name`,
            value: (row.typed ?? row.key) || undefined,
            set: (key) => rename(row, String(key ?? "")),
          })}
          <Part
            field={field.item}
            pointer={below(pointer, row.key)}
            value={row.value}
            set={(next) => edit(row, { value: next })}
          />
          <Remove name={row.key || "new entry"} remove={() => change(rows.filter((one) => one !== row))} />
          {row.typed && (
            <p className="warn small" role="alert">
              Another entry has this name.{row.key && ` This one is still called ${row.key}.`}
            </p>
          )}
        </fieldset>
      ))}
    </Group>
  );
}

/** A list whose items are no texts. */
function Items(props: ControlProps<FieldOf<"list">>) {
  const { field, pointer, value, set } = props;
  const items: unknown[] = Array.isArray(value) ? value : [];
  return (
    <Group {...props} add={() => set([...items, emptyOf(field.item)])}>
      {items.map((item, at) => (
        <fieldset key={at} className="named-part" aria-label={`${field.title}: ${at + 1}`}>
          <Part
            field={field.item}
            pointer={`${pointer}/${at}`}
            value={item}
            set={(next) => set(items.with(at, next))}
          />
          <Remove name={`entry ${at + 1}`} remove={() => set(items.toSpliced(at, 1))} />
        </fieldset>
      ))}
    </Group>
  );
}
