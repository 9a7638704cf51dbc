//! The input of a form. It outlives its dialog until it is sent or cancelled, but only in memory: it can contain secrets.

import { useState } from "react";
import { fieldsIn, type JsonObject, merged } from "../lib/spec";

export interface Draft {
  value: JsonObject;
  /** The value before the first change. */
  base: JsonObject;
  /** The text of the YAML editor while that is shown, and the value whose secrets it hides. */
  yaml?: { text: string; source: JsonObject; error?: string };
}

const drafts = new Map<string, Draft>();

export const forgetDrafts = (): void => drafts.clear();

/** Follows `initial` until the first change. `suggested`: a merge patch that the form begins with. */
export function useDraft(key: string, initial: JsonObject, suggested?: JsonObject) {
  const [own, setOwn] = useState(() => drafts.get(key));
  const [isRestored] = useState(!!own);
  const draft = own ?? { value: suggested ? fieldsIn(merged(initial, suggested)) : initial, base: initial };
  const update = (change: Partial<Draft>) => {
    const next = { ...(drafts.get(key) ?? draft), ...change };
    drafts.set(key, next);
    setOwn(next);
  };
  return { ...draft, update, isRestored, isChanged: !!own, forget: () => void drafts.delete(key) };
}
