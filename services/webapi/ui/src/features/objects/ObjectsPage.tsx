//! All kinds, and all operations that belong to no declared object.

import { Link, useNavigate, useSearch } from "@tanstack/react-router";
import { GENERAL_OPERATIONS, KINDS, titleOf } from "../../api/document";
import { Page } from "../../app/Page";
import type { Search } from "../../app/router";
import { Head } from "../../components/basics";
import { OperationDialog } from "../../forms/OperationDialog";
import { upper } from "../../lib/format";
import { DialogButton } from "./actions";

export function ObjectsPage() {
  const { open } = useSearch({ strict: false }) as Search;
  const navigate = useNavigate();
  const chosen = GENERAL_OPERATIONS.find(({ id }) => id === open);
  return (
    <Page title="All objects" isNow>
      <h1 className="say">All objects and actions</h1>
      <section className="sec">
        <Head title="Objects" />
        <ul className="kinds">
          {KINDS.map(({ kind, title, about }) => (
            <li key={kind}>
              <Link to="/objects/$kind" params={{ kind }}>
                <b>{title}</b>
              </Link>
              <p className="s2 small">{about}</p>
            </li>
          ))}
        </ul>
      </section>
      <section className="sec">
        <Head title="Other actions" />
        <dl className="facts actions">
          {[...Map.groupBy(GENERAL_OPERATIONS, ({ tag }) => tag)].map(([tag, operations]) => [
            <dt key={tag}>{upper(tag)}</dt>,
            <dd key={`${tag} actions`} className="row wrap">
              {operations.map((one) => (
                <DialogButton
                  key={one.id}
                  operation={one}
                  look="s"
                  dialog={(close) => <OperationDialog operation={one} close={close} />}
                >
                  {titleOf(one)}
                </DialogButton>
              ))}
            </dd>,
          ])}
        </dl>
      </section>
      {chosen && <OperationDialog operation={chosen} close={() => void navigate({ to: "/objects", replace: true })} />}
    </Page>
  );
}
