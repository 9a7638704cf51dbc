//! The dialog that shows the key of a repository, and records that somebody has stored it.

import { change } from "../../api/actions";
import type { Resource } from "../../api/resource";
import type { Question } from "../../forms/FormDialog";
import { CONCEALED } from "../../forms/values";
import { notesOf, tagPatch } from "../../lib/tags";

/** Tag of a repository whose key somebody has stored. The health report reminds people until it has this tag. */
const EXPORTED = "key-exported";

export const showKey = (repository: Resource<"repository">): Question => ({
  title: "Show key",
  about:
    !repository.spec.key || repository.spec.key === CONCEALED ? (
      "Only administrators can read the key."
    ) : (
      <>
        Without this key, no backup can be read. Store it outside the cluster, for example in a password manager.
        <code className="cmd">{repository.spec.key}</code>
      </>
    ),
  make: () =>
    EXPORTED in notesOf(repository).tags
      ? "Somebody has stored it already."
      : { ...change(repository, tagPatch(EXPORTED)), label: "I have stored it" },
});
