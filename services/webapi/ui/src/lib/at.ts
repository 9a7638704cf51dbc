//! The entry of the log that the address names with `?at=`: any page can be seen as it was asked for then.

import { useSearch } from "@tanstack/react-router";

export function useAt(): number | undefined {
  return (useSearch({ strict: false }) as { at?: number }).at;
}
