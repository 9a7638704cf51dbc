//! The buttons that set up backups and save a recovery kit.

import type { Resource } from "../../api/resource";
import { ActionButton } from "../../components/ActionButton";
import { onDemand } from "../../components/ErrorBoundary";
import { FlowButton } from "../../components/FlowButton";
import { downloadKit } from "../../lib/remedies";

const SetUpBackups = onDemand(() => import("./SetUpBackups"));

export const SetUpBackupsButton = ({ look }: { look?: string }) => (
  <FlowButton label="Set up backups" scope="admin" path="/v1/backup-setup" look={look} dialog={SetUpBackups} />
);

export const DownloadKit = ({ repository, look }: { repository: Resource<"repository">; look?: string }) => (
  <ActionButton action={downloadKit(repository.name)} look={look} />
);
