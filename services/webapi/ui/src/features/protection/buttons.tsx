//! The buttons that set up backups and save a recovery kit.

import { act } from "../../api/action";
import { change } from "../../api/actions";
import type { Resource } from "../../api/resource";
import { ActionButton, useRun } from "../../components/ActionButton";
import { onDemand } from "../../components/ErrorBoundary";
import { FlowButton } from "../../components/FlowButton";
import { saveFile } from "../../lib/download";

const SetUpBackups = onDemand(() => import("./SetUpBackups"));

export const SetUpBackupsButton = ({ look }: { look?: string }) => (
  <FlowButton label="Set up backups" scope="admin" path="/v1/backup-setup" look={look} dialog={SetUpBackups} />
);

/** The tag ends the reminder in the health report. */
export function DownloadKit({ repository, look }: { repository: Resource<"repository">; look?: string }) {
  const { name } = repository;
  const tagging = useRun();
  const action = {
    ...act("exportKit", "Download recovery kit", { name }),
    command: `acpctl repository kit ${name} > ${name}.kit`,
  };
  return (
    <ActionButton
      action={action}
      look={look}
      done={({ body }) => {
        saveFile(`${name}.kit`, `${JSON.stringify(body, null, 2)}\n`);
        void tagging.run(change(repository, { notes: { tags: { "kit-exported": "" } } }));
      }}
    />
  );
}
