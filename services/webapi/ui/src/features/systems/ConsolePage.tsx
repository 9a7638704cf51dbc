//! The console of a system, as large as the window.

import { useNavigate, useParams } from "@tanstack/react-router";
import { useResourcesAt } from "../../api/resources";
import { Page } from "../../app/Page";
import { Waiting } from "../../components/basics";
import { useNamed } from "../../lib/hooks";
import { Console } from "./Console";

export function ConsolePage() {
  const { name = "" } = useParams({ strict: false });
  const navigate = useNavigate();
  const { resources, ready } = useResourcesAt("system");
  const system = useNamed(
    resources,
    name,
    (name) => void navigate({ to: "/systems/$name/console", params: { name }, replace: true }),
  );
  return (
    <Page title="Console" up={{ to: `/systems/${name}`, title: name }} fixed>
      <h1 className="hidden">Console of {name}</h1>
      {system ? (
        <Console system={system} isAlone leave={() => void navigate({ to: "/systems/$name", params: { name } })} />
      ) : ready ? (
        <p className="nothing">There is no system {name}.</p>
      ) : (
        <Waiting />
      )}
    </Page>
  );
}
