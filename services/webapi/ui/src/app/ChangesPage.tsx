//! The user's changes as a script, on a page of its own for phones.

import { Page } from "./Page";
import Script from "./Script";

export function ChangesPage() {
  return (
    <Page title="Your changes as a script" isNow>
      <h1 className="hidden">Your changes as a script</h1>
      <Script />
    </Page>
  );
}
