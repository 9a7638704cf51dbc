//! The program of a container: its image, its command, its ports, and when it is restarted.

import { SegmentedControl } from "@mantine/core";
import { IconExternalLink, IconX } from "@tabler/icons-react";
import { Fragment } from "react";
import { change } from "../../api/actions";
import { useMembers } from "../../api/live";
import { named, nodeOf, type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import type { DiskSpec, Restart } from "../../api/schema";
import { ActionButton, useObstacle, useRun } from "../../components/ActionButton";
import { Head } from "../../components/basics";
import { chosenIn } from "../../forms/choices";
import { ask, FormButton, type Question } from "../../forms/FormDialog";
import { some } from "../../lib/format";
import { LaterEditButton } from "../objects";

const RESTARTS: { value: Restart; label: string }[] = [
  { value: "failure", label: "After a failure" },
  { value: "always", label: "Always" },
  { value: "never", label: "Never" },
];

/** `disk`: the one with the image. */
const updating = (system: Resource<"system">, disk: DiskSpec & { name: string }, images: string[]): Question =>
  ask({
    title: "Change image",
    about:
      "The container uses the new image with its next restart. Its volumes are kept. The other files that it has written are set aside for 7 days, and come back with the previous image.",
    fields: { image: { label: "Image", choices: images, value: disk.image } },
    make: ({ image }) =>
      image === disk.image
        ? "Select another image. Images are imported under Storage."
        : change(system, { disks: { [disk.name]: { image } } }),
  });

export function Program({ system }: { system: Resource<"system"> }) {
  const { spec } = system;
  const { resources } = useResources("image");
  const images = resources.filter((image) => image.spec.format === "oci").map((image) => image.name);
  const disk = named(spec.disks).find((one) => one.image);
  const variables = Object.keys(spec.container?.env ?? {});
  const probe = spec.container?.health_check?.probe;
  const { healthy } = statusOf(system);
  const details = [
    ["Arguments", spec.container?.arguments],
    ["User", spec.container?.user],
    ["Health check", probe && `${probe}${healthy == null ? "" : healthy ? " (healthy)" : " (not healthy)"}`],
    [
      "Files",
      named(spec.container?.files)
        .map((file) => file.path)
        .join(", "),
    ],
  ].filter(([, text]) => text);
  return (
    <section className="sec">
      <Head
        title="Program"
        more={<LaterEditButton resource={system} label="Edit program" featured={{ "/spec/container": [] }} />}
      />
      <dl className="facts">
        {disk && (
          <>
            <dt>Image</dt>
            <dd className="row">
              <b className="grow ell">{disk.image}</b>
              <FormButton question={updating(system, disk, images)} look="s quiet" />
            </dd>
          </>
        )}
        <dt>Command</dt>
        <dd className="mono wrapped">{spec.container?.command ?? "as the image defines"}</dd>
        {details.map(([label, text]) => (
          <Fragment key={label}>
            <dt>{label}</dt>
            <dd className="mono wrapped">{text}</dd>
          </Fragment>
        ))}
        {variables.length > 0 && (
          <>
            <dt>Variables</dt>
            <dd className="wrapped">{variables.join(", ")}</dd>
          </>
        )}
      </dl>
    </section>
  );
}

const PORT = /^[1-9]\d{0,4}$/;
/** Forwards a port of the node to one of the container. */
const forwarding = (system: Resource<"system">, nic: string): Question =>
  ask({
    title: "Forward port",
    about: `Connections to a port of ${nodeOf(system)} reach the container. Its network needs NAT.`,
    fields: { from: { label: "Port of the node", hint: "8080" }, to: { label: "Port of the container", hint: "80" } },
    make: ({ from, to }) =>
      PORT.test(from) && PORT.test(to)
        ? change(system, { nics: { [nic]: { forwards: { [`port-${from}`]: `${from}:${to}` } } } })
        : "Enter two port numbers.",
  });

export function Ports({ system }: { system: Resource<"system"> }) {
  const nics = named(system.spec.nics);
  const host = useMembers()
    .find((one) => one.name === nodeOf(system))
    ?.address.replace(/:\d+$/, "");
  const forwards = nics.flatMap((nic) =>
    Object.entries(nic.forwards ?? {}).map(([name, ports]) => {
      const [from = "", to = ""] = ports.split(/[:/]/);
      return { nic: nic.name, name, from, to, isUdp: ports.endsWith("/udp") };
    }),
  );
  return (
    <section className="sec">
      <Head
        title="Ports"
        beside={forwards.length ? "" : "none forwarded"}
        more={nics[0] && <FormButton question={forwarding(system, nics[0].name)} look="s" />}
      />
      <ul>
        {forwards.map(({ nic, name, from, to, isUdp }) => (
          <li key={`${nic} ${name}`} className="row part">
            {isUdp || !host ? (
              <b>{from}</b>
            ) : (
              <a
                href={`${/443$/.test(from) ? "https" : "http"}://${host}:${from}/`}
                target="_blank"
                rel="noreferrer"
                className="row"
                title={`Open port ${from} of ${nodeOf(system)}`}
              >
                <b>{from}</b> <IconExternalLink size={14} stroke={1.75} className="icon s3" />
              </a>
            )}
            <span className="s2 grow">
              to port {to}
              {isUdp ? " (UDP)" : ""}
            </span>
            <ActionButton
              action={{
                ...change(system, { nics: { [nic]: { forwards: { [name]: null } } } }),
                label: `Close port ${from}`,
              }}
              label={<IconX size={14} stroke={1.75} />}
              look="quiet s"
            />
          </li>
        ))}
        {nics
          .filter((nic) => nic.address)
          .map((nic) => (
            <li key={nic.name} className="s2 small">
              All ports at <span className="mono">{nic.address}</span> on {nic.network}
              {nic.firewall ? `, firewall ${nic.firewall}` : ""}
            </li>
          ))}
      </ul>
    </section>
  );
}

export function Restarts({ system }: { system: Resource<"system"> }) {
  const { restarts = 0, oom_kills: kills = 0 } = statusOf(system);
  const { run, busy, refused } = useRun();
  const value = system.spec.container?.restart ?? "failure";
  const set = (to: string) => change(system, { container: { restart: chosenIn(RESTARTS, to) } });
  const why = useObstacle()(set(value));
  return (
    <section className="sec">
      <Head title="Restart policy" />
      <SegmentedControl
        aria-label="Restart policy"
        value={value}
        disabled={busy || !!why}
        title={why}
        onChange={(to) => void run(set(to))}
        data={RESTARTS}
      />
      {refused && (
        <span className="refused" role="alert">
          {refused}
        </span>
      )}
      <p className={restarts ? "warn small" : "s2 small"} style={{ marginTop: 8 }}>
        {restarts ? `${some(restarts, "restart")} since the last start` : "No restarts since the last start"}
        {kills ? `; ${some(kills, "process was", "processes were")} killed because of the memory limit` : ""}
      </p>
    </section>
  );
}
