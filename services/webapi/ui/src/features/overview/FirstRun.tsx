//! The overview of an empty node: how to create the first system, and how to add a node.

import { IconDatabase, IconDisc, IconServer2, IconWorld } from "@tabler/icons-react";
import { Link } from "@tanstack/react-router";
import { useCluster } from "../../api/live";
import { useResources } from "../../api/resources";
import { Ring } from "../../components/Glyph";
import { size, some } from "../../lib/format";
import { AddNodeButton, JoinButton, RecoverSiteButton } from "../nodes";
import { Setup } from "./Setup";

export function FirstRun() {
  const hosts = useResources("node").resources;
  const pools = useResources("pool").resources;
  const networks = useResources("network").resources;
  const images = useResources("image").resources;
  const cluster = useCluster();
  const [node, pool, network, image] = [hosts[0], pools[0], networks[0], images[0]];
  const host = node?.places[0]?.status;
  const row = (Icon: typeof IconDisc, what: string, value: React.ReactNode, more: React.ReactNode) => (
    <li className="row" style={{ height: 38 }}>
      <Icon size={17} stroke={1.75} className="icon s2" />
      <b style={{ width: 76 }}>{what}</b>
      <span className="ell grow">{value}</span>
      <span className="s3 small">{more}</span>
    </li>
  );
  return (
    <div className="columns first-run">
      <div>
        <h1 className="huge">
          This node is ready.
          <br />
          Create your first system.
        </h1>
        <p className="s2 lead">
          A system needs an image. A pool and a network exist already. Everything can be changed later.
        </p>
        <ul className="lines" style={{ borderBottom: "1px solid var(--line)" }}>
          {row(
            IconDisc,
            "Image",
            image ? (
              <>
                <b>{image.name}</b>, {size(image.spec.virtual_size_bytes)}
              </>
            ) : (
              "none yet"
            ),
            image ? "" : "the next step downloads one",
          )}
          {row(
            IconDatabase,
            "Pool",
            pool ? (
              <>
                <b>{pool.name}</b>, {size(pool.stats.free_bytes)} free
              </>
            ) : (
              "none yet"
            ),
            <Link to="/storage">storage</Link>,
          )}
          {row(
            IconWorld,
            "Network",
            network ? (
              <>
                <b>{network.name}</b>, {network.spec.address}
                {network.spec.nat ? ", source NAT" : ""}
              </>
            ) : (
              "none yet"
            ),
            <Link to="/network">network</Link>,
          )}
          {host &&
            row(
              IconServer2,
              "Host",
              `${some(host.cpus, "CPU")}, ${size(host.memory_bytes)}, ${host.accelerator === "kvm" ? "KVM" : "no KVM"}`,
              "",
            )}
        </ul>
        <div style={{ marginTop: 20 }}>
          <Link to="/systems/new" className="btn pri big">
            Create system
          </Link>
        </div>
        {host?.accelerator_reason && (
          <p className="warn small" style={{ marginTop: 14 }}>
            Guests are slow: {host.accelerator_reason}
          </p>
        )}
      </div>
      <div className="stack">
        <div className="row" style={{ gap: 16 }}>
          <Ring heard={[true]} size={62} />
          <div>
            <h2 className="box-title">{cluster?.cluster ? "Single-node cluster" : "Single node"}</h2>
            <p className="s2">With three nodes, or two and a witness, the cluster keeps working if one fails.</p>
          </div>
        </div>
        <div className="card stack">
          <h2 className="box-title">More than one server</h2>
          <p className="s2">Add other nodes to this one, or join it to a cluster that exists.</p>
          <div className="row wrap">
            <AddNodeButton />
            {!cluster?.cluster && <JoinButton />}
            {!cluster?.cluster && <RecoverSiteButton />}
          </div>
        </div>
        <Setup />
        <p className="s2 row">
          <kbd>Ctrl K</kbd> searches for objects and actions on every page
        </p>
        <p className="s2 row">
          <kbd>?</kbd> shows all keyboard shortcuts
        </p>
      </div>
    </div>
  );
}
