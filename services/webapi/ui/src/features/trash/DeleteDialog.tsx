//! The dialog that deletes a system or a volume. The server's plan says whether it goes to the recycle bin.

import { type Action, may } from "../../api/action";
import { useConnection } from "../../api/live";
import { hasField } from "../../api/request";
import type { Retention } from "../../api/schema";
import { ask, FormDialog, YES_NO } from "../../forms/FormDialog";
import { usePlan } from "../../forms/usePlan";
import { keepInWords } from "./retention";
import { type Deleted, offerUndo } from "./UndoNotice";

interface Props {
  object: Deleted;
  /** What is deleted with it, like ` and 2 disks with 40 GiB`. */
  contents: string;
  isRunning?: boolean;
  remove: (purge?: true) => Action;
  close: () => void;
}

export function DeleteDialog({ object, contents, isRunning, remove, close }: Props) {
  const { name } = object;
  const isAdmin = may(useConnection().identity?.scope, "admin");
  const verdict = usePlan(remove());
  const details = verdict?.plan?.details;
  const keepMs = hasField<Retention>(details, "keep_ms") ? details.keep_ms : undefined;
  const isFinal = ({ purge }: Record<string, string>) => purge === "yes" || keepMs === 0;
  const subject = (
    <>
      <b>{name}</b>
      {contents}
    </>
  );
  const question = ask({
    title: "Delete",
    danger: true,
    about: (values) => (
      <>
        {isRunning && "Powers off the guest. "}
        {isFinal(values) ? (
          <>
            {keepMs === 0 && "The recycle bin is off. "}Deletes {subject}. This cannot be undone.
          </>
        ) : (
          keepMs && (
            <>
              Moves {subject} to the recycle bin. You can undelete it for {keepInWords(keepMs)}.
            </>
          )
        )}
      </>
    ),
    fields: {
      purge: { label: "Purge at once, without the recycle bin", choices: YES_NO, only: () => isAdmin && keepMs !== 0 },
      typed: { label: `Type ${name} to confirm`, only: isFinal },
    },
    make: (values) => {
      if (isFinal(values))
        return values.typed === name ? remove(values.purge === "yes" || undefined) : "Type the name to confirm.";
      if (!keepMs) return verdict?.errors[0]?.message ?? verdict?.unavailable ?? "Checking…";
      return { ...remove(), onSuccess: () => offerUndo(object) };
    },
  });
  return <FormDialog question={question} close={close} />;
}
