//! The objects of a kind as a part of another page.

import { KINDS, kindInfo } from "../../api/document";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { isTenant } from "../../api/rights";
import type { Kind } from "../../api/schema";
import { Failed, Head } from "../../components/basics";
import type { Question } from "../../forms/FormDialog";
import type { ObjectFormProps } from "../../forms/ObjectForm";
import { NewButton } from "./actions";
import { ResourceTable } from "./ResourceTable";

interface Props<K extends Kind> extends Pick<ObjectFormProps, "initial" | "featured"> {
  kind: K;
  /** Items for the menu of an object, in addition to its verbs. */
  more?: (resource: Resource<K>) => Question[];
}

export function ResourceSection<K extends Kind>({ kind, more, ...form }: Props<K>) {
  const info = kindInfo(kind);
  const { resources, ready, error, retry } = useResources<Kind>(kind);
  // Only ACP creates some kinds, and tenants cannot create those of the cluster.
  const isClosed = !info?.create || (isTenant() && info.create.scope === "admin");
  if (!info || (isClosed && !resources.length)) return null;
  return (
    <section className="sec" aria-label={info.title}>
      <Head title={info.title} more={<NewButton kind={kind} {...form} />} />
      {resources.length > 0 && <ResourceTable info={info} resources={resources} more={more as Props<Kind>["more"]} />}
      {ready && !resources.length && <p className="s2">None yet. {info.about}</p>}
      {!ready && error && <Failed error={error} retry={retry} />}
    </section>
  );
}

/** A section for each kind of a page, so that a new kind appears by itself. `except`: kinds that the page shows in its own way. */
export default function ResourceSections({
  page,
  except,
  more,
}: { page: string; except: Kind[] } & Pick<Props<Kind>, "more">) {
  const kinds = KINDS.filter((one) => one.page === page && !except.includes(one.kind));
  return kinds.map(({ kind }) => <ResourceSection key={kind} kind={kind} more={more} />);
}
