//! Jobs on a page of their own: operations that run, and the results of the last ones.

import { useSearch } from "@tanstack/react-router";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { Jobs } from "./Jobs";

export function JobsPage() {
  const { show } = useSearch({ strict: false }) as Search;
  return (
    <Page title="Jobs" isNow>
      <h1 className="hidden">Jobs</h1>
      <Jobs key={show} first={show} />
    </Page>
  );
}
