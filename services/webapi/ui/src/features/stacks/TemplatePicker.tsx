//! The templates of all lists, and the form that adds a list. Their texts are only shown as text, and no logo is loaded.

import { TextInput } from "@mantine/core";
import { useMutation, useQueries } from "@tanstack/react-query";
import { useState } from "react";
import { type Action, may } from "../../api/action";
import { declare, remove } from "../../api/actions";
import { apiQuery, get } from "../../api/client";
import { useConnection } from "../../api/live";
import { inWords } from "../../api/problem";
import { useResources } from "../../api/resources";
import type { ApplicationTemplate } from "../../api/schema";
import { ActionButton } from "../../components/ActionButton";
import { Waiting } from "../../components/basics";
import { freeName, groupOf, textField } from "../../forms/flow";
import { SchemaForm } from "../../forms/SchemaForm";
import { upper } from "../../lib/format";

const PORTAINER = "https://raw.githubusercontent.com/portainer/templates/v3/templates.json";
/** Templates that are shown. The search finds the others. */
const SHOWN = 60;

export type Chosen = ApplicationTemplate & { name: string; title: string };

export function TemplatePicker({ choose }: { choose: (template: Chosen) => void }) {
  const { resources: lists, ready } = useResources("template-list");
  const isAdmin = may(useConnection().identity?.scope, "admin");
  const [search, setSearch] = useState("");
  const [isEditing, setEditing] = useState(false);
  const results = useQueries({
    queries: lists.map(({ name: list }) => ({
      ...apiQuery("/v1/templates/{list}", { list, limit: 1000 }),
      refetchInterval: false as const,
      retry: false,
    })),
  });
  const opening = useMutation({
    mutationFn: async ({ list, name, title }: { list: string; name: string; title: string }) =>
      choose({ ...(await get("/v1/templates/{list}/{template}", { list, template: name })), name, title }),
  });
  const found = results
    .flatMap(({ data }, at) => data?.items.map((one) => ({ ...one, list: lists[at]!.name })) ?? [])
    .filter(({ title, description }) => `${title} ${description}`.toLowerCase().includes(search.trim().toLowerCase()));
  const errors = [opening.error, ...results.map(({ error }) => error)].flatMap((error) =>
    error ? inWords(error) : [],
  );
  if (isEditing) return <Lists close={() => setEditing(false)} />;
  return (
    <div className="stack">
      <div className="row">
        <TextInput
          className="grow"
          type="search"
          aria-label="Search templates"
          placeholder="Search templates"
          value={search}
          onChange={({ target }) => setSearch(target.value)}
        />
        {isAdmin && (
          <button type="button" className="btn" onClick={() => setEditing(true)}>
            Template lists
          </button>
        )}
      </div>
      {errors.map((error) => (
        <p key={error} className="form-error" role="alert">
          {error}
        </p>
      ))}
      {!ready || results.some(({ isPending }) => isPending) ? (
        <Waiting rows={4} />
      ) : (
        !found.length && (
          <p className="nothing">
            {lists.length ? "No template matches." : "No templates yet. An admin can add a list in Portainer's format."}
          </p>
        )
      )}
      <ul className="templates">
        {found.slice(0, SHOWN).map((one) => (
          <li key={`${one.list} ${one.name}`}>
            <button
              type="button"
              className="row top-aligned"
              disabled={!!one.reason || opening.isPending}
              onClick={() => opening.mutate(one)}
            >
              <span className="initial" aria-hidden>
                {one.title.slice(0, 1).toUpperCase()}
              </span>
              <span className="grow wrapped">
                <b>{one.title || one.name}</b>
                <small className="s2 small">
                  {one.reason ? `Not supported. ${upper(one.reason)}.` : one.description}
                </small>
              </span>
            </button>
          </li>
        ))}
      </ul>
      {found.length > SHOWN && <p className="s2 small">The search finds {found.length - SHOWN} more.</p>}
    </div>
  );
}

function Lists({ close }: { close: () => void }) {
  const lists = useResources("template-list").resources;
  const [name] = useState(freeName("templates", lists));
  const description = "Add only lists that you trust: they choose the images that you run.";
  return (
    <div className="stack">
      <ul className="lines">
        {lists.map(({ uid, name, spec }) => (
          <li key={uid} className="row entry">
            <span className="grow wrapped">{spec.url}</span>
            <ActionButton action={remove("template-list", name)} look="s" />
          </li>
        ))}
      </ul>
      <SchemaForm
        id="template list"
        root={groupOf("", "", [groupOf("spec", "", [textField("url", "URL", { isRequired: true, description })])])}
        initial={{ spec: lists.length ? {} : { url: PORTAINER } }}
        action={({ spec }: { spec?: { url?: string } }) =>
          declare("template-list", name, { url: spec?.url?.trim() ?? "" }) as Action
        }
        label="Add"
        hasPlan
        done={close}
        cancel={close}
      />
    </div>
  );
}
