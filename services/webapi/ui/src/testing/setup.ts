//! Resets the page after each component test. The files share it, because loading the modules again takes seconds.

import { afterEach, vi } from "vitest";
import { cleanup } from "vitest-browser-react";
import { queryClient } from "../api/client";
import { forgetDrafts } from "../forms/useDraft";
import { forgetSteps } from "../lib/script";

afterEach(async () => {
  await cleanup();
  queryClient.clear();
  forgetDrafts();
  forgetSteps();
  vi.restoreAllMocks();
});
