//! Takes an entry out of the recycle bin. If its name or its addresses are taken, a dialog offers new ones.

import { useResources } from "../../api/resources";
import { copyName } from "../../api/rights";
import type { TrashItem } from "../../api/schema";
import { undelete } from "../../api/trash";
import { ActionButton, useRun } from "../../components/ActionButton";
import { ask, FormDialog, YES_NO } from "../../forms/FormDialog";
import { nameFault, upper } from "../../lib/format";

interface Props {
  entry: TrashItem;
  /** A newer entry has the same name, so commands need the ID. */
  isOlder?: boolean;
  label?: string;
  done?: () => void;
}

export function UndeleteButton({ entry, isOlder, label, done }: Props) {
  const systems = useResources("system").resources;
  const target = { uid: entry.uid, name: isOlder ? entry.uid : entry.name };
  const run = useRun(done);
  const isConflict = entry.kind === "system" && run.code === "AlreadyExists";
  // The system itself appears in the list before the response arrives.
  const others = systems.filter(({ uid }) => uid !== entry.uid);
  const question = ask({
    title: "Restore",
    // The fields replace the advice about options of `acpctl`.
    about: `${upper(run.refused.replace(/; to resolve this.*/, ""))}.`,
    fields: {
      as: {
        label: "Name",
        value: nameFault(entry.name, others) ? copyName(entry.name, "-old") : entry.name,
      },
      reassign: { label: "Use new addresses, and give up ports and devices that are taken", choices: YES_NO },
    },
    make: ({ as, reassign }) =>
      nameFault(as, others) ??
      undelete(target, { as: as === entry.name ? undefined : as, reassign: reassign === "yes" || undefined }),
  });
  return (
    <>
      <ActionButton
        action={undelete(target)}
        label={label}
        look="s"
        shared={isConflict ? { ...run, refused: "" } : run}
      />
      {isConflict && <FormDialog question={question} close={run.clear} done={done} />}
    </>
  );
}
