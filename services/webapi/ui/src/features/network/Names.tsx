//! DNS zones, and ingresses: hosts that are reachable from outside.

import { change, create, remove } from "../../api/actions";
import { named, type Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Head, SystemLink } from "../../components/basics";
import { ask, FormButton, listOf, More, type Question } from "../../forms/FormDialog";
import { some } from "../../lib/format";

const record = (zone: Resource<"zone">): Question =>
  ask({
    title: "Add record",
    about: `A name in ${zone.spec.domain}. Systems and nodes have records already.`,
    fields: { name: { label: "Name", hint: "shop" }, to: { label: "Target", hint: "an address, or a system" } },
    make: ({ name, to }) =>
      !name ? "Enter a name." : !to ? "Enter an address or a system." : change(zone, { records: { [name]: { to } } }),
  });

/** Whether clients outside of the cluster are answered. */
const publish = (zone: Resource<"zone">): Question =>
  zone.spec.public
    ? {
        title: "Make private",
        about: "Only guests and nodes get answers.",
        make: () => change(zone, { public: false }),
      }
    : {
        title: "Make public",
        about: `Nodes answer DNS queries about ${zone.spec.domain} from everywhere, with the addresses of its names.`,
        make: () => change(zone, { public: true }),
      };

export function Zones() {
  const { resources: zones, ready } = useResources("zone");
  if (!ready) return null;
  const newZone = ask({
    title: "New zone",
    fields: { name: { label: "Name" }, domain: { label: "Domain", hint: "example.org" } },
    make: ({ name, domain }) =>
      !name ? "Enter a name." : !domain ? "Enter a domain." : create("zone", name, { domain }),
  });
  return (
    <section className="sec">
      <Head title="DNS zones" beside="names of systems and nodes" />
      <ul className="lines">
        {zones.map((zone) => (
          <li key={zone.uid} className="row" style={{ minHeight: 40 }}>
            <b>{zone.spec.domain}</b>
            {zone.spec.public && <span className="s2">public</span>}
            <span className={zone.reason ? "warn ell grow" : "s2 ell grow"}>
              {zone.reason ||
                [
                  some(zone.places[0]?.status.names ?? 0, "name"),
                  ...named(zone.spec.records).map((one) => `${one.name} → ${one.to}`),
                ].join(", ")}
            </span>
            <More
              look="quiet s"
              questions={[
                record(zone),
                publish(zone),
                zone.name !== "default" && {
                  title: "Delete",
                  about: "Its names cannot be resolved any more.",
                  make: () => remove("zone", zone.name),
                  danger: true,
                },
              ]}
            />
          </li>
        ))}
      </ul>
      <FormButton question={newZone} look="s" />
    </section>
  );
}

export function Ingresses() {
  const { resources: ingresses, ready } = useResources("ingress");
  if (!ready) return null;
  const newIngress = ask({
    title: "New ingress",
    about: "Forwards requests for this host to the systems, in turn.",
    fields: {
      name: { label: "Name", hint: "shop" },
      host: { label: "Host", hint: "shop.example.org" },
      systems: { label: "Systems, separated by commas", hint: "web-1,web-2" },
      port: { label: "Port of the systems", value: "80" },
    },
    make: ({ name, host, systems, port }) => {
      if (!name || !host || !systems) return "Enter a name, a host and a system.";
      return create("ingress", name, {
        host,
        systems: listOf(systems),
        port: port === "80" ? undefined : Number(port),
      });
    },
  });
  return (
    <section className="sec">
      <Head title="Ingresses" beside="hosts that are reachable from outside" />
      <ul className="lines">
        {ingresses.map((one) => (
          <li key={one.uid} className="row" style={{ minHeight: 40 }}>
            <b>
              {one.spec.tls ? "https" : "http"}://{one.spec.host}
              {one.spec.path === "/" ? "" : one.spec.path}
            </b>
            <span className="s2 ell grow">
              →{" "}
              {one.spec.systems.map((name, at) => (
                <span key={name}>
                  {at ? ", " : ""}
                  <SystemLink name={name} />
                </span>
              ))}
              {one.reason && <span className="warn"> · {one.reason}</span>}
            </span>
            <More
              look="quiet s"
              questions={[
                {
                  title: "Delete",
                  about: "The host is not reachable any more. The systems stay.",
                  make: () => remove("ingress", one.name),
                  danger: true,
                },
              ]}
            />
          </li>
        ))}
      </ul>
      <FormButton question={newIngress} look="s" />
    </section>
  );
}
