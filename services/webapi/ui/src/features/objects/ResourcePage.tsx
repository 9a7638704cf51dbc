//! The page of any declared kind: its objects, and a panel with the settings, the status and the history of one.

import { TextInput } from "@mantine/core";
import { useNavigate, useParams, useSearch } from "@tanstack/react-router";
import { Fragment, useCallback, useMemo, useState } from "react";
import { type KindInfo, kindInfo } from "../../api/document";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Page, Panel } from "../../app/Page";
import type { Search } from "../../app/router";
import { Failed, Head, Said, Waiting } from "../../components/basics";
import { Glyph } from "../../components/Glyph";
import { fieldsBelow, toField } from "../../forms/fields";
import { concealed } from "../../forms/values";
import { isAbout } from "../../lib/events";
import { upper } from "../../lib/format";
import { useNamed } from "../../lib/hooks";
import { fieldsIn, isParts } from "../../lib/spec";
import { toYaml } from "../../lib/yaml";
import { Lines, useEvents } from "../events";
import { NewButton, NewDialog, ObjectActions } from "./actions";
import { textOf } from "./columns";
import { ResourceTable } from "./ResourceTable";

const UP = { to: "/objects", title: "All objects" };
/** So few objects need no filter. */
const FEW_OBJECTS = 10;
const HISTORY_MAX = 10;

export function ResourcePage() {
  const { kind = "" } = useParams({ strict: false });
  const info = kindInfo(kind);
  if (info) return <Resources key={kind} info={info} />;
  return (
    <Page title="Page not found" up={UP}>
      <h1 className="say">ACP has no objects of the kind {kind}.</h1>
    </Page>
  );
}

function Resources({ info }: { info: KindInfo }) {
  const { kind, title, about } = info;
  const { show, where = "", open } = useSearch({ strict: false }) as Search;
  const { resources, ready, error, retry } = useResources(kind);
  const [filter, setFilter] = useState(where);
  const navigate = useNavigate();
  const go = useCallback(
    (change: Search) => void navigate({ to: ".", search: (now: Search) => ({ ...now, ...change }), replace: true }),
    [navigate],
  );
  const close = useCallback(() => go({ show: undefined }), [go]);
  const chosen = useNamed(resources, show, (show) => go({ show }));
  const found = useMemo(
    () => resources.filter(({ name }) => name.toLowerCase().includes(filter.toLowerCase())),
    [resources, filter],
  );
  const search = (where: string) => {
    setFilter(where);
    go({ where });
  };
  return (
    <Page
      title={title}
      up={UP}
      isNow
      panel={chosen && <Details key={chosen.uid} info={info} resource={chosen} close={close} />}
    >
      <div className="stack">
        <div className="row">
          <h1 className="say grow">{title}</h1>
          <NewButton kind={kind} done={(show) => go({ show })} />
        </div>
        <p className="s2">{about}</p>
        {(resources.length > FEW_OBJECTS || filter) && (
          <TextInput
            type="search"
            label="Filter by name"
            value={filter}
            onChange={(event) => search(event.target.value)}
          />
        )}
        {!ready && (error ? <Failed error={error} retry={retry} /> : <Waiting />)}
        {found.length > 0 && <ResourceTable info={info} resources={found} view={filter} />}
        {ready && !found.length && (
          <p className="nothing">{resources.length ? "No matches." : `No ${info.plural} yet.`}</p>
        )}
      </div>
      {open === "new" && info.create && <NewDialog kind={kind} close={() => go({ open: undefined })} />}
    </Page>
  );
}

function Details({ info, resource, close }: { info: KindInfo; resource: Resource; close: () => void }) {
  const events = useEvents((event) => isAbout(event, resource.uid), HISTORY_MAX);
  return (
    <Panel title={resource.name} close={close}>
      <div>
        <ObjectActions resource={resource} />
      </div>
      <Settings info={info} resource={resource} />
      {resource.places.length > 0 && (
        <section className="sec">
          <Head title="Status" />
          <ul className="lines">
            {resource.places.map(({ node, state, reason }) => (
              <li key={node} className="node-status">
                <Glyph shape={reason ? "warn" : "runs"} /> <b>{node}</b>{" "}
                <span className={reason ? "warn wrapped" : "s2"}>
                  <Said text={reason || (state === "present" ? "applied" : state)} />
                </span>
              </li>
            ))}
          </ul>
        </section>
      )}
      {events.length > 0 && (
        <section className="sec">
          <Head title="History" />
          <Lines events={events} hasUndo />
        </section>
      )}
    </Panel>
  );
}

/** The fields that have a value. Only the form can show secrets. */
function Settings({ info, resource }: { info: KindInfo; resource: Resource }) {
  const root = toField("", info.spec);
  const titles = new Map(fieldsBelow(root).map(({ name, title }) => [name, title]));
  const values = Object.entries(fieldsIn(concealed(root, resource.spec))).filter(([, value]) => value !== "");
  return (
    <dl className="facts">
      {values.map(([name, value]) => (
        <Fragment key={name}>
          <dt>{titles.get(name) ?? upper(name.replace(/_(bytes|ms|s)$/, "").replaceAll("_", " "))}</dt>
          <dd className={isParts(value) ? "mono structure" : "wrapped"}>
            {isParts(value) ? toYaml(value) : Array.isArray(value) ? value.join(", ") : textOf(name, value)}
          </dd>
        </Fragment>
      ))}
    </dl>
  );
}
