//! Writes values as YAML.

import { isParts } from "./spec";

/** Words that YAML reads as something else than a text. */
const RESERVED = /^(?:true|false|yes|no|on|off|y|n|null)$/i;
/** A text in double quotes is the same in JSON and in YAML. */
const text = (value: string): string =>
  /^[A-Za-z/][\w./-]*$/.test(value) && !RESERVED.test(value) ? value : JSON.stringify(value);

/** `indent`: the spaces before each line. */
export function yaml(value: unknown, indent = ""): string {
  if (typeof value === "string") return text(value);
  if (Array.isArray(value))
    return value.length ? value.map((one) => `\n${indent}- ${yaml(one, `${indent}  `).trimStart()}`).join("") : "[]";
  if (!isParts(value)) return JSON.stringify(value ?? null);
  const fields = Object.entries(value).filter(([, one]) => one !== undefined);
  if (!fields.length) return "{}";
  return fields
    .map(([key, one]) => {
      const is = yaml(one, `${indent}  `);
      return `\n${indent}${text(key)}:${is.startsWith("\n") ? is : ` ${is}`}`;
    })
    .join("");
}
