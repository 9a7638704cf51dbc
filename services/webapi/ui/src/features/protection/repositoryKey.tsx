//! The dialog that shows the key of a repository, and how to get its kit.

import type { Resource } from "../../api/resource";
import type { Question } from "../../forms/FormDialog";
import { CONCEALED } from "../../forms/values";
import { DownloadKit } from "./buttons";

export const showKey = (repository: Resource<"repository">): Question => ({
  title: "Show key",
  about:
    !repository.spec.key || repository.spec.key === CONCEALED ? (
      "Only administrators can read the key."
    ) : (
      <>
        With this key, restic reads the backups of systems, shares and images.
        <code className="cmd">{repository.spec.key}</code>
        To recover a lost site, you need the kit. Store it outside the cluster:
        <DownloadKit repository={repository} />
      </>
    ),
  make: () => "The key alone does not bring back users and settings.",
});
