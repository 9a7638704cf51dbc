//! Tags and descriptions of objects.

import type { Resource } from "../api/resource";
import type { Notes } from "../api/schema";

export const notesOf = ({ spec }: Resource) => ({
  description: spec.notes?.description ?? "",
  tags: spec.notes?.tags ?? {},
});

/** Tags as they are typed: `prod`, `rack=12`. */
export const tagWords = (resource: Resource): string[] =>
  Object.entries(notesOf(resource).tags).map(([name, value]) => (value ? `${name}=${value}` : name));

/** The patch that adds the tags in a text, which are separated by spaces. */
export function tagPatch(text: string): { notes: Notes } {
  const words = text.split(/\s+/).filter(Boolean);
  return {
    notes: {
      tags: Object.fromEntries(words.map((word) => [word.split("=", 1)[0], word.split("=").slice(1).join("=")])),
    },
  };
}
