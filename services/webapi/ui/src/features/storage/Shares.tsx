//! Shares: directories that several systems use at the same time.

import { IconFolderShare } from "@tabler/icons-react";
import { create, declare, remove } from "../../api/actions";
import type { Resource } from "../../api/resource";
import { useResources } from "../../api/resources";
import { Head } from "../../components/basics";
import { offered, preferred } from "../../forms/choices";
import { ask, FormButton, More, type Question } from "../../forms/FormDialog";
import { readSize, size } from "../../lib/format";

/** Where shares can lie: the node itself has to see their files. */
export const hasShares = (pool: Resource<"pool">): boolean => (pool.spec.driver ?? "directory") === "directory";

const larger = (share: Resource<"share">): Question =>
  ask({
    title: "Expand",
    about: "Guests see the new size after their next restart.",
    fields: { room: { label: "Size", value: size(share.spec.size_bytes) } },
    make: ({ room }) => {
      const bytes = readSize(room);
      return !bytes
        ? "Enter a size like 20 GiB."
        : bytes < (share.spec.size_bytes ?? 0)
          ? "Enter a larger size: shares cannot shrink."
          : declare("share", undefined, { size_bytes: bytes }, share);
    },
  });

export function Shares() {
  const { resources: shares, ready } = useResources("share");
  const pools = offered(useResources("pool").resources.filter(hasShares));
  if (!ready || !pools.length) return null;
  const newShare = ask({
    title: "New share",
    about: "A directory that several systems use at the same time.",
    fields: {
      name: { label: "Name" },
      pool: { label: "Pool", choices: pools, value: preferred(pools) },
      room: { label: "Size", hint: "empty: as much as the pool has" },
    },
    make: ({ name, pool, room }) => {
      const bytes = readSize(room);
      return !name
        ? "Enter a name."
        : room && !bytes
          ? "Enter a size like 20 GiB."
          : create("share", name, { pool, size_bytes: bytes });
    },
  });
  return (
    <section className="sec">
      <Head title="Shares" more={<FormButton question={newShare} look="s" />} />
      <ul className="lines">
        {shares.map((share) => (
          <li key={share.uid} className="row" style={{ minHeight: 40 }}>
            <IconFolderShare size={16} stroke={1.75} className={share.reason ? "icon warn" : "icon s3"} />
            <b>{share.name}</b>
            <span className={share.reason ? "warn ell grow" : "s2 ell grow"}>
              {share.reason || `${share.spec.size_bytes ? `${size(share.spec.size_bytes)} ` : ""}in ${share.spec.pool}`}
            </span>
            <More
              look="quiet s"
              questions={[
                !!share.spec.size_bytes && larger(share),
                {
                  title: "Delete",
                  about: "The files are kept in the pool.",
                  make: () => remove("share", share.name),
                  danger: true,
                },
              ]}
            />
          </li>
        ))}
      </ul>
      {!shares.length && <p className="s2">No shares yet.</p>}
    </section>
  );
}
