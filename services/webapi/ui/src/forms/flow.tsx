//! Parts of guided flows: their tabs, and fields that no schema has.

import { IconArrowRight } from "@tabler/icons-react";
import type { Schema } from "../api/document";
import type { Plan } from "../api/schema";
import { Effect } from "../components/Effect";
import { upper } from "../lib/format";
import { type Field, toField } from "./fields";

export const textField = (name: string, title: string, more: Schema & { isRequired?: boolean } = {}): Field =>
  toField(name, { type: "string", title, ...more }, more.isRequired);

export const choiceField = (name: string, title: string, choices: string[], chosen?: string): Field =>
  toField(name, { title, enum: choices, default: chosen });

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

/** The effects and the warnings of a plan, as items of “What happens”. */
export const PlanEffects = ({ plan }: { plan?: Plan }) => (
  <>
    {plan?.effects.map((one) => (
      <Effect key={one} icon={IconArrowRight} title={upper(one)} />
    ))}
    {plan?.warnings.map((one) => (
      <Effect key={one} title={upper(one)} />
    ))}
  </>
);

/** Reads text files of this computer. Several are joined. */
export function OpenFile({ label, accept, take }: { label: string; accept?: string; take: (text: string) => void }) {
  const read = ({ target }: React.ChangeEvent<HTMLInputElement>) =>
    void Promise.all([...(target.files ?? [])].map((file) => file.text())).then(
      (all) => all.length && take(all.join("\n")),
    );
  return (
    <label className="row wrap s2 small">
      {label} <input type="file" accept={accept} multiple={!accept} onChange={read} />
    </label>
  );
}
