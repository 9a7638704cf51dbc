//! Equipment outside the cluster, like switches and UPS.

import { declare, remove } from "../../api/actions";
import { useMembers } from "../../api/live";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { ElementSpec } from "../../api/schema";
import { Head } from "../../components/basics";
import { ask, type Field, FormButton, listOf, More, type Question } from "../../forms/FormDialog";
import { listed } from "../../lib/format";

const TEXTS = {
  model: { label: "Model" },
  serial: { label: "Serial number" },
  location: { label: "Location", hint: "rack 2, unit 40" },
  url: { label: "Management address", hint: "https://10.0.0.2" },
  support_until: { label: "Last day of support", hint: "2028-03-31" },
  source: { label: "Source that reports its state", hint: "ups@n1" },
} satisfies Partial<Record<keyof ElementSpec, Field>>;
type Text = keyof typeof TEXTS;
const FIELDS = Object.keys(TEXTS) as Text[];

/** Adds an element, or edits one. */
const elementQuestion = (nodes: string[], element?: Resource<"element">): Question =>
  ask({
    title: element ? "Edit" : "Add equipment",
    about:
      "Raises an alarm when its source has a problem, when all its nodes are offline, and 60 days before its support ends.",
    fields: {
      ...(element ? {} : { name: { label: "Name", hint: "sw-1" } }),
      type: { label: "Type", hint: "switch", value: element?.spec.type },
      dependents: {
        label: "Nodes that depend on it",
        choices: nodes,
        many: true,
        value: (element?.spec.dependent_nodes ?? []).join(","),
      },
      ...(Object.fromEntries(
        FIELDS.map((field) => [field, { ...TEXTS[field], value: element?.spec[field] }]),
      ) as Record<Text, Field>),
    } as Record<"name" | "type" | "dependents" | Text, Field>,
    make: (values) => {
      if (!element && !values.name) return "Enter a name.";
      if (!values.type) return "Enter a type, like switch or ups.";
      const texts = Object.fromEntries(FIELDS.map((field) => [field, values[field] || undefined]));
      return declare(
        "element",
        values.name,
        {
          type: values.type,
          dependent_nodes: values.dependents ? listOf(values.dependents).sort() : undefined,
          ...texts,
        },
        element,
      );
    },
  });

export function Elements() {
  const { resources: elements, ready } = useResources("element");
  const nodes = useMembers().map((one) => one.name);
  if (!ready) return null;
  return (
    <section className="sec">
      <Head
        title="Equipment"
        beside="switches, routers, UPS"
        more={<FormButton question={elementQuestion(nodes)} look="s" />}
      />
      <ul className="lines">
        {elements.map((element) => {
          const { type, model, location, url, dependent_nodes: dependents, support_until: until } = element.spec;
          const facts = [
            type,
            dependents && `serves ${listed(dependents)}`,
            model,
            location,
            until && `support until ${until}`,
          ];
          return (
            <li key={element.uid} className="row" style={{ minHeight: 40 }}>
              <b>
                {url ? (
                  <a href={url} target="_blank" rel="noreferrer">
                    {element.name}
                  </a>
                ) : (
                  element.name
                )}
              </b>
              <span className="grow wrapped s2">{facts.filter(Boolean).join(" · ")}</span>
              <More
                look="quiet s"
                questions={[
                  elementQuestion(nodes, element),
                  {
                    title: "Delete",
                    about: "Its alarms are resolved.",
                    make: () => remove("element", element.name),
                    danger: true,
                  },
                ]}
              />
            </li>
          );
        })}
      </ul>
      {!elements.length && (
        <p className="s2">Add the equipment that your nodes depend on. If they fail together, the alarm names it.</p>
      )}
    </section>
  );
}
