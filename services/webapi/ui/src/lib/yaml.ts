//! Writes values as YAML. The library is large: import this only from modules that are loaded on demand.

import { stringify } from "yaml";

/** Texts like `no` and `02:30` get quotes, because readers of YAML 1.1 would take them for something else. */
export const toYaml = (value: unknown): string =>
  stringify(value, { compat: "yaml-1.1", lineWidth: 0, aliasDuplicateObjects: false });
