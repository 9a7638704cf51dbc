//! The dialog that deploys an application, or changes one. It always sends a compose project.

import { IconArrowRight, IconDatabase, IconFileText } from "@tabler/icons-react";
import { useNavigate } from "@tanstack/react-router";
import { useState } from "react";
import { type Action, act } from "../../api/action";
import { ApiError, inWords } from "../../api/problem";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { shortName } from "../../api/rights";
import type { Plan, StackReport } from "../../api/schema";
import { Effect } from "../../components/Effect";
import type { FieldError } from "../../forms/context";
import { type Field, toField } from "../../forms/fields";
import { freeName, groupOf, OpenFile, Tabs, textField } from "../../forms/flow";
import { useProjectField } from "../../forms/project";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { upper } from "../../lib/format";
import { word } from "../../lib/spec";
import { NewButton } from "../objects";
import { generatePassword } from "../systems";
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
import { type Chosen, TemplatePicker } from "./TemplatePicker";

const TABS = ["Image", "Compose file", "Template"] as const;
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

function composeFields(value: Application, template?: Chosen): Field[] {
  const variables = [...variablesIn(composeTexts(value))].map(([name, hasDefault]) => {
    const known = template?.variables.find((one) => one.name === name);
    return textField(name, name, {
      "x-secret": /PASS|SECRET|TOKEN|KEY/i.test(name),
      description: known?.description ?? (hasDefault ? "It is optional." : ""),
      enum: known?.choices,
    });
  });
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

/** `named`: the fields that only a new application has. */
function rootOf(tab: Tab, value: Application, named: Field[] = [], template?: Chosen): Field {
  const more = [
    ...(named.length
      ? [textField("node", "Node", { "x-ref": "node", description: "Default: the node of this page." })]
      : []),
    ...(tab === "Image" ? [] : [texts("profiles", "Profiles", "")]),
    flag("accept", "Accept differences", "Some keys of a compose file work differently than under Docker."),
    // The paths of a template become volumes. A grant would give it those of the host.
    ...(template
      ? []
      : [
          flag(
            "grant",
            "Grant access to the host",
            "Paths, devices and capabilities that it needs. Only an admin can do this.",
          ),
        ]),
  ];
  const [first, ...rest] = tab === "Image" ? IMAGE_FIELDS : composeFields(value, template);
  return groupOf("", "", [
    ...(template ? [...named, ...rest, first!] : [first!, ...named, ...rest]),
    groupOf("more", "All settings", more),
  ]);
}

function fieldOf(tab: Tab, { field, message }: FieldError): string {
  if (field === "/name" || message.startsWith("name:")) return "/name";
  if (message.includes("--accept")) return "/more/accept";
  if (message.includes("--grant") && tab !== "Template") return "/more/grant";
  const variable = /required variable (\w+)/.exec(message)?.[1];
  if (tab !== "Image") return variable ? `/variables/${variable}` : "/text";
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
let lastTemplate: (Chosen & { initial: Application }) | undefined;

/** The input that a template begins with. A password that everybody knows is replaced. */
function inputOf({ compose, variables }: Chosen): Application {
  const values = variables.map(({ name, value, needs_password }) => [
    name,
    needs_password ? generatePassword() : value,
  ]);
  return { text: compose, variables: Object.fromEntries(values.filter(([, value]) => value)) };
}

export default function ApplicationDialog({ stack: opened, close }: { stack?: Resource<"stack">; close: () => void }) {
  const stacks = useResources("stack");
  // Others can change it while the dialog is open.
  const stack = stacks.resources.find(({ uid }) => uid === opened?.uid) ?? opened;
  const navigate = useNavigate();
  const [tab, setTab] = useState<Tab>(stack ? "Compose file" : lastTab);
  const [picked, setPicked] = useState(stack ? undefined : lastTemplate);
  const template = tab === "Template" ? picked : undefined;
  const project = useProjectField();
  /** The stack that a failed job may have created. The next attempt continues with it. */
  const [begun, setBegun] = useState(stack?.name);
  /** The registry that has refused a pull. */
  const [registry, setRegistry] = useState<string>();
  // The new stack must not change the suggested name while it is deployed.
  const [taken, setTaken] = useState<{ name: string }[]>();
  if (stacks.ready && !taken) setTaken(stacks.resources.map(({ name }) => ({ name: shortName(name) })));
  const suggested = ({ image, text }: Application) =>
    freeName(tab === "Image" ? nameFrom(image) : (template?.name ?? nameIn(text)), taken ?? []);
  const nameOf = (value: Application) => stack?.name ?? project.fullName(value.name ?? suggested(value), value.project);
  const action = (value: Application): Action => {
    const [name, on] = [nameOf(value), value.more?.node];
    const source = sourceOf(tab === "Image" ? { ...value, text: composeOf(value) } : value, !stack);
    const options = (["accept", "grant"] as const).flatMap((one) => (source[one] ? ` --${one}` : []));
    return {
      ...act("upStack", "Deploy", { name, source, is_new: name !== begun, if_version: stack?.version }, on),
      command: `acpctl ${on ? `--node ${word(on)} ` : ""}stack up ${word(name)} -f compose.yaml${stack ? "" : " --copy"}${options.join("")}`,
      hasSecret: true,
    };
  };
  const choose = (next: Tab) => {
    lastTab = next;
    setTab(next);
  };
  const pick = (chosen?: Chosen) => {
    lastTemplate = chosen && { ...chosen, initial: inputOf(chosen) };
    setPicked(lastTemplate);
  };
  const below = (value: Application, _check: unknown, set: (value: Application) => void) =>
    tab === "Compose file" && (
      <OpenFile label="Or open a file" accept=".yaml,.yml,.json" take={(text) => set({ ...value, text })} />
    );
  const named = (value: Application) =>
    stack ? [] : [textField("name", "Name", { default: suggested(value) }), ...project.fields];
  const tabs = !stack && <Tabs all={TABS} tab={tab} set={choose} />;
  if (tab === "Template" && !template)
    return (
      <SchemaDialog title="New application" close={close} isFlow>
        <div className="stack picker">
          {tabs}
          <TemplatePicker choose={pick} />
        </div>
      </SchemaDialog>
    );
  return (
    <SchemaDialog title={stack ? `Edit application ${stack.name}` : "New application"} close={close} isFlow>
      <div className="application">
        <SchemaForm
          id={`application ${stack?.uid} ${tab} ${template?.name}`}
          key={tab}
          root={rootOf(tab, {})}
          initial={template?.initial ?? applicationOf(stack?.spec.source) ?? {}}
          action={action}
          label="Deploy"
          hasPlan
          isEdit={!!stack}
          featured={{ "/variables": [], "/files": [] }}
          about={tabs}
          flow={{
            rootOf: (value) => rootOf(tab, value, named(value), template),
            above: template && (
              <div className="row">
                <h3 className="grow">{template.title}</h3>
                <button type="button" className="btn s" onClick={() => pick()}>
                  All templates
                </button>
              </div>
            ),
            fieldOf: (error) => fieldOf(tab, error),
            complete,
            below,
            effects: (value, plan) => (
              <>
                <Effects value={value} plan={plan} isNew={!stack} />
                {registry && (
                  <NewButton
                    kind="registry"
                    initial={{ name: nameFrom(registry.replace(":", "-")), spec: { host: registry } }}
                  />
                )}
                {template?.notes.map((note) => (
                  <Effect key={note} icon={IconFileText} title={upper(note)} />
                ))}
                {!stack && project.quota((value as Application).project)}
              </>
            ),
          }}
          done={(_answer, value) => {
            pick();
            close();
            void navigate({ to: "/applications/$name", params: { name: nameOf(value) } });
          }}
          failed={(error, value) => {
            if (!(error instanceof ApiError)) setBegun(nameOf(value));
            setRegistry(/registry create NAME --host ([\w.:-]+)/.exec(inWords(error))?.[1]?.replace(/[.:]$/, ""));
            return false;
          }}
          cancel={close}
        />
      </div>
    </SchemaDialog>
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
