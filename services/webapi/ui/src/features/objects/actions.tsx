//! The buttons of a kind and of its objects: New, Edit, and the menu of verbs.

import { IconPlus } from "@tabler/icons-react";
import { useState } from "react";
import { may } from "../../api/action";
import { kindInfo, type Operation, titleOf } from "../../api/document";
import { useConnection } from "../../api/live";
import type { Resource } from "../../api/resource";
import { isTenant } from "../../api/rights";
import { IN_THE_PAST, useObstacle } from "../../components/ActionButton";
import { More, type Opener, type Question } from "../../forms/FormDialog";
import { ObjectForm, type ObjectFormProps } from "../../forms/ObjectForm";
import { OperationDialog } from "../../forms/OperationDialog";
import { SchemaDialog } from "../../forms/SchemaForm";
import { useAt } from "../../lib/at";

/** Why an operation is not possible now. */
function useHindrance(): (operation: Operation) => string | undefined {
  const [obstacle, at] = [useObstacle(), useAt()];
  return (operation) => (at === undefined ? obstacle(operation) : IN_THE_PAST);
}

interface ButtonProps {
  operation: Operation | undefined;
  look: string;
  dialog: (close: () => void) => React.ReactNode;
  children: React.ReactNode;
}

/** A button that opens the dialog of an operation. It is left out for users who can only read, and for tenants who lack its scope. */
export function DialogButton({ operation, look, dialog, children }: ButtonProps) {
  const [isOpen, setOpen] = useState(false);
  const hindrance = useHindrance();
  const scope = useConnection().identity?.scope;
  if (!operation || !may(scope, isTenant() ? operation.scope : "operate")) return null;
  const why = hindrance(operation);
  return (
    <>
      <button
        type="button"
        className={`btn ${look}`}
        aria-haspopup="dialog"
        disabled={!!why}
        title={why}
        onClick={() => setOpen(true)}
      >
        {children}
      </button>
      {isOpen && dialog(() => setOpen(false))}
    </>
  );
}

export const NewDialog = (props: Omit<ObjectFormProps, "uid">) => (
  <SchemaDialog title={`New ${props.kind}`} close={props.close}>
    <ObjectForm {...props} />
  </SchemaDialog>
);

/** A menu of forms with suggested values. Each creates an object, or edits the one that its `uid` names. */
export function FormMenu({
  label,
  look = "s",
  forms,
}: {
  label: string;
  look?: string;
  forms: Record<string, Omit<ObjectFormProps, "close">>;
}) {
  const hindrance = useHindrance();
  const openers = Object.entries(forms).map(([title, form]): Opener => {
    const operation = kindInfo(form.kind)?.[form.uid ? "edit" : "create"];
    return {
      title,
      not: operation && hindrance(operation),
      dialog: (close) => (
        <SchemaDialog title={title} close={close}>
          <ObjectForm variant={title} {...form} close={close} />
        </SchemaDialog>
      ),
    };
  });
  return <More label={label} look={look} questions={openers} />;
}

export const NewButton = ({ look = "s", ...props }: Omit<ObjectFormProps, "uid" | "close"> & { look?: string }) => (
  <DialogButton
    operation={kindInfo(props.kind)?.create}
    look={look}
    dialog={(close) => <NewDialog {...props} close={close} />}
  >
    <IconPlus size={14} stroke={1.75} /> New {props.kind}
  </DialogButton>
);

interface EditProps {
  resource: Resource;
  look?: string;
  label?: string;
  featured?: ObjectFormProps["featured"];
}

export default function EditButton({ resource: { kind, name, uid }, look = "s", label = "Edit", featured }: EditProps) {
  const dialog = (close: () => void) => (
    <SchemaDialog title={`Edit ${kind} ${name}`} close={close}>
      <ObjectForm kind={kind} uid={uid} featured={featured} close={close} />
    </SchemaDialog>
  );
  return (
    <DialogButton operation={kindInfo(kind)?.edit} look={look} dialog={dialog}>
      {label}
    </DialogButton>
  );
}

/** Edit, and the menu with all verbs of an object. `more`: items that only one page has. */
export function ObjectActions({ resource, look = "s", more = [] }: EditProps & { more?: Question[] }) {
  const hindrance = useHindrance();
  const verbs = (kindInfo(resource.kind)?.verbs ?? []).map(
    (operation): Opener => ({
      title: titleOf(operation, resource.kind),
      danger: operation.method === "DELETE",
      not: hindrance(operation),
      dialog: (close) => <OperationDialog operation={operation} resource={resource} close={close} />,
    }),
  );
  return (
    <span className="row">
      <EditButton resource={resource} look={look} />
      <More look={look} questions={[...more, ...verbs]} />
    </span>
  );
}
