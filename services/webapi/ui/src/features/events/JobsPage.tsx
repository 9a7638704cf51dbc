//! Jobs on a page of their own: operations that run, and the results of the last ones.

import { Page } from "../../app/Page";
import { Jobs } from "./Jobs";

export function JobsPage() {
  return (
    <Page title="Jobs" isNow>
      <h1 className="hidden">Jobs</h1>
      <Jobs />
    </Page>
  );
}
