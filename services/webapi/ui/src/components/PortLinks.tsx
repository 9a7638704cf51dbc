//! Links to the TCP ports that a system publishes on its node.

import { useMembers } from "../api/live";
import { named, nodeOf, type Resource } from "../api/resource";

/** Ports of a guest that no browser can open: SSH, mail, DNS and databases. */
const NOT_WEB = ["22", "25", "53", "3306", "5432", "6379", "27017"];

/** The first port of each forward like `8080:80` or `10.0.0.1:8080-8090:80`. Only the node itself reaches a loopback address. */
export const publishedPorts = ({ spec }: Resource<"system">): { host?: string; port: string }[] =>
  named(spec.nics)
    .flatMap((nic) => Object.values(nic.forwards ?? {}))
    .flatMap((forward) => {
      const [, host, port, inner = ""] =
        /^(?:(\[.*\]|[\d.]+):)?([1-9]\d*)(?:-\d+)?:(\d+)(?:-\d+)?(?:\/tcp)?$/.exec(forward) ?? [];
      return port && !NOT_WEB.includes(inner) && !/^(127\.|\[::1\])/.test(host ?? "") ? { host, port } : [];
    });

export function PortLinks({ system, most = 4 }: { system: Resource<"system">; most?: number }) {
  const address = useMembers().find((one) => one.name === nodeOf(system))?.address;
  // A node without a cluster has no address, and serves this page.
  const own = address?.replace(/:\d+$/, "") || location.hostname;
  return publishedPorts(system)
    .slice(0, most)
    .map(({ host = own, port }) => (
      <a
        key={`${host} ${port}`}
        href={`${port.endsWith("443") ? "https" : "http"}://${host}:${port}/`}
        target="_blank"
        rel="noreferrer"
        className="s2 small taken"
      >
        <u>Open :{port}</u>
      </a>
    ));
}
