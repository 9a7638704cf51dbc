//! What all controls of one form share.

import { createContext, use } from "react";
import type { Kind, Obstacle } from "../api/schema";
import type { Field } from "./fields";

/** A reason why the server refuses a request. `field` is a JSON pointer into its body. */
export type FieldError = Obstacle;

export interface FormState {
  /** Each has the pointer of an existing control. */
  errors: FieldError[];
  /** Whether the object exists, so that immutable fields cannot be edited. */
  isEdit: boolean;
  /** By their pointers: fields that are shown before “All settings” is opened, with values to choose from. */
  featured: Record<string, string[]>;
  /** Shows the form for a new object, and calls back with its name. */
  createNew: (kind: Kind, done: (name: string) => void) => void;
}

export const FormContext = createContext<FormState>({ errors: [], isEdit: false, featured: {}, createNew: () => {} });

export interface ControlProps<F extends Field = Field> {
  field: F;
  pointer: string;
  /** The YAML editor can have written a value of any type. */
  value: unknown;
  /** `undefined` removes the field. */
  set: (value: unknown) => void;
}

/** The messages for the control with this pointer. */
export const useError = (pointer: string): string | undefined =>
  use(FormContext)
    .errors.filter((one) => one.field === pointer)
    .map((one) => one.message)
    .join(" ") || undefined;
