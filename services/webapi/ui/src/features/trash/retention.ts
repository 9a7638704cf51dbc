//! How long the recycle bin keeps its entries.

import { useApi } from "../../api/client";
import { DAY_MS } from "../../api/trash";
import { some, span } from "../../lib/format";

/** 0: the recycle bin is off. */
export const useKeepMs = (enabled = true): number | undefined =>
  useApi("/v1/trash-retention", {}, { enabled }).data?.keep_ms;

export const keepInWords = (ms: number): string => (ms % DAY_MS ? span(ms) : some(ms / DAY_MS, "day"));
