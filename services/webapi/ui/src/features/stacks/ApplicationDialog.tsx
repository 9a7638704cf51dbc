//! The dialog that deploys an application, or changes one. It always sends a compose project.

import { IconArrowRight, IconDatabase, IconFileText } from "@tabler/icons-react";
import { useNavigate } from "@tanstack/react-router";
import { useState } from "react";
import { type Action, act } from "../../api/action";
import { ApiError } from "../../api/problem";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { fullName, shortName } from "../../api/rights";
import type { Plan, StackReport } from "../../api/schema";
import { Effect } from "../../components/Effect";
import type { FieldError } from "../../forms/context";
import { type Field, toField } from "../../forms/fields";
import { freeName, groupOf, Tabs, textField } from "../../forms/flow";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { upper } from "../../lib/format";
import { word } from "../../lib/spec";
import {
  type Application,
  applicationOf,
  composeOf,
  composeTexts,
  DIRECTORY,
  nameFrom,
  nameIn,
  pathsOf,
  sourceOf,
  variablesIn,
} from "./compose";

const TABS = ["Image", "Compose file"] as const;
type Tab = (typeof TABS)[number];

const texts = (name: string, title: string, description: string) =>
  toField(name, { title, description, items: { type: "string" } });
const flag = (name: string, title: string, description: string) =>
  toField(name, { title, description, type: "boolean" });
const shortPath = (path: string) => path.replace(DIRECTORY, ".");

const IMAGE_FIELDS = [
  textField("image", "Image", { isRequired: true, description: "Like `nginx:1.27`." }),
  texts("ports", "Ports", "`8080:80` publishes port 80 of the container as port 8080 of its node."),
  texts("volumes", "Data", "Directories of the container that are kept across updates."),
  toField("environment", { title: "Variables", "x-secret": true, additionalProperties: { type: "string" } }),
];

function composeFields(value: Application): Field[] {
  const variables = [...variablesIn(composeTexts(value))].map(([name, hasDefault]) =>
    textField(name, name, {
      "x-secret": /PASS|SECRET|TOKEN|KEY/i.test(name),
      description: hasDefault ? "It has a default." : "",
    }),
  );
  const description = "The text of the file. If it is empty, this path is a new directory.";
  const files = pathsOf(value).map((path) =>
    textField(path, shortPath(path), { "x-format": "multiline", description }),
  );
  return [
    textField("text", "compose.yaml", { isRequired: true, "x-format": "multiline" }),
    ...(variables.length ? [groupOf("variables", "Variables", variables)] : []),
    ...(files.length ? [groupOf("files", "Files", files)] : []),
  ];
}

/** `name`: the suggested one; absent: the application exists. */
function rootOf(tab: Tab, value: Application, name?: string): Field {
  const more = [
    ...(name ? [textField("node", "Node", { "x-ref": "node", description: "Default: the node of this page." })] : []),
    ...(tab === "Image" ? [] : [texts("profiles", "Profiles", "")]),
    flag("accept", "Accept differences", "Some keys of a compose file work differently than under Docker."),
    flag(
      "grant",
      "Grant access to the host",
      "Paths, devices and capabilities that it needs. Only an admin can do this.",
    ),
  ];
  const [first, ...rest] = tab === "Image" ? IMAGE_FIELDS : composeFields(value);
  const named = name ? [textField("name", "Name", { default: name })] : [];
  return groupOf("", "", [first!, ...named, ...rest, groupOf("more", "All settings", more)]);
}

function fieldOf(tab: Tab, { field, message }: FieldError): string {
  if (field === "/name" || message.startsWith("name:")) return "/name";
  if (message.includes("--accept")) return "/more/accept";
  if (message.includes("--grant")) return "/more/grant";
  const variable = /required variable (\w+)/.exec(message)?.[1];
  if (tab === "Compose file") return variable ? `/variables/${variable}` : "/text";
  return /\bports?\b/i.test(message) ? "/ports" : /\bvolumes?\b/i.test(message) ? "/volumes" : "/image";
}

/** Adds the paths that the server asks for. */
function complete(value: Application, details: Plan["details"]): Application | undefined {
  const asked = value.asked ?? [];
  const more = (details as StackReport | undefined)?.needs?.files?.filter((path) => !asked.includes(path)) ?? [];
  return more.length ? { ...value, asked: [...asked, ...more] } : undefined;
}

/** The tab stays while the dialog is closed, like the input. */
let lastTab: Tab = "Image";

export default function ApplicationDialog({ stack, close }: { stack?: Resource<"stack">; close: () => void }) {
  const navigate = useNavigate();
  const [tab, setTab] = useState<Tab>(stack ? "Compose file" : lastTab);
  /** The stack that a failed job may have created. The next attempt continues with it. */
  const [begun, setBegun] = useState(stack?.name);
  // The new stack must not change the suggested name while it is deployed.
  const stacks = useResources("stack");
  const [taken, setTaken] = useState<{ name: string }[]>();
  if (stacks.ready && !taken) setTaken(stacks.resources.map(({ name }) => ({ name: shortName(name) })));
  const suggested = ({ image, text }: Application) =>
    freeName(tab === "Image" ? nameFrom(image) : nameIn(text), taken ?? []);
  const nameOf = (value: Application) => stack?.name ?? fullName(value.name ?? suggested(value));
  const action = (value: Application): Action => {
    const [name, on] = [nameOf(value), value.more?.node];
    const source = sourceOf(tab === "Image" ? { ...value, text: composeOf(value) } : value, !stack);
    const options = (["accept", "grant"] as const).flatMap((one) => (source[one] ? ` --${one}` : []));
    return {
      ...act("upStack", "Deploy", { name, source, is_new: name !== begun }, on),
      command: `acpctl ${on ? `--node ${word(on)} ` : ""}stack up ${word(name)} -f compose.yaml${stack ? "" : " --copy"}${options.join("")}`,
      hasSecret: true,
    };
  };
  const choose = (next: Tab) => {
    lastTab = next;
    setTab(next);
  };
  const below = (value: Application, _check: unknown, set: (value: Application) => void) =>
    tab === "Compose file" && <OpenFile take={(text) => set({ ...value, text })} />;
  return (
    <SchemaDialog title={stack ? `Edit application ${stack.name}` : "New application"} close={close} isFlow>
      <div className="application">
        <SchemaForm
          id={`application ${stack?.uid} ${tab}`}
          key={tab}
          root={rootOf(tab, {})}
          initial={applicationOf(stack?.spec.source) ?? {}}
          action={action}
          label="Deploy"
          hasPlan
          featured={{ "/variables": [], "/files": [] }}
          about={!stack && <Tabs all={TABS} tab={tab} set={choose} />}
          flow={{
            rootOf: (value) => rootOf(tab, value, stack ? undefined : suggested(value)),
            fieldOf: (error) => fieldOf(tab, error),
            complete,
            below,
            effects: (value, plan) => <Effects value={value} plan={plan} isNew={!stack} />,
          }}
          done={(_answer, value) => {
            close();
            void navigate({ to: "/applications/$name", params: { name: nameOf(value) } });
          }}
          failed={(error, value) => {
            if (!(error instanceof ApiError)) setBegun(nameOf(value));
            return false;
          }}
          cancel={close}
        />
      </div>
    </SchemaDialog>
  );
}

function OpenFile({ take }: { take: (text: string) => void }) {
  const read = ({ target }: React.ChangeEvent<HTMLInputElement>) => void target.files?.[0]?.text().then(take);
  return (
    <label className="row s2 small">
      Or open a file <input type="file" accept=".yaml,.yml,.json" onChange={read} />
    </label>
  );
}

function Effects({ value, plan, isNew }: { value: Application; plan?: Plan; isNew: boolean }) {
  const report = plan?.details as StackReport | undefined;
  if (!plan)
    return <Effect icon={IconFileText} title="The plan appears when the fields are complete and have no errors" />;
  return (
    <>
      {report?.needs?.grants?.map((one) => (
        <Effect key={one} title={`It gets access to the host: ${one}`} />
      ))}
      {plan.effects.map((one) => (
        <Effect key={one} icon={IconArrowRight} title={upper(one)} />
      ))}
      {!plan.effects.length && <Effect icon={IconArrowRight} title="No container changes" />}
      {pathsOf(value)
        .filter((path) => isNew && !value.files?.[path] && (path.startsWith(DIRECTORY) || !value.more?.grant))
        .map((path) => (
          <Effect key={path} icon={IconDatabase} title={`${shortPath(path)} is a volume`}>
            it begins empty, and is no directory of the host
          </Effect>
        ))}
      {report?.notes?.map((one) => (
        <Effect key={one} title={upper(one)} />
      ))}
    </>
  );
}
