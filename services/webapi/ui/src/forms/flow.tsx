//! Parts of guided flows: their tabs, and fields that no schema has.

import type { Schema } from "../api/document";
import { type Field, toField } from "./fields";

export const textField = (name: string, title: string, more: Schema & { isRequired?: boolean } = {}): Field =>
  toField(name, { type: "string", title, ...more }, more.isRequired);

export const groupOf = (name: string, title: string, fields: Field[]): Field => ({
  ...toField(name, { title }),
  type: "object",
  fields,
});

/** A name that no object has: `mail`, `mail-2`, and so on. */
export function freeName(wanted: string, taken: { name: string }[]): string {
  const names = new Set(taken.map(({ name }) => name));
  let name = wanted;
  for (let number = 2; names.has(name); number += 1) name = `${wanted}-${number}`;
  return name;
}

export function Tabs<Tab extends string>({
  all,
  tab,
  set,
}: {
  all: readonly Tab[];
  tab: Tab;
  set: (tab: Tab) => void;
}) {
  return (
    <div role="tablist" className="tabs-row">
      {all.map((one) => (
        <button key={one} type="button" role="tab" aria-selected={one === tab} onClick={() => set(one)}>
          {one}
        </button>
      ))}
    </div>
  );
}
