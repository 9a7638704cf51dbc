//! The second copy of a system: its state, and the forms that add and remove it.

import { declare } from "../../api/actions";
import { useApi } from "../../api/client";
import { useServers } from "../../api/live";
import type { Resource } from "../../api/resource";
import { Said } from "../../components/basics";
import { ask, FormButton, type Question } from "../../forms/FormDialog";

const AUTOMATIC = "select automatically";

const keeping = (system: Resource<"system">, others: string[]): Question =>
  ask({
    title: "Keep a copy on a second node",
    about: `Each write then waits for both nodes. If one fails, the system starts on the other one.${
      system.spec.type === "container" ? " The container restarts once." : ""
    }`,
    fields: { partner: { label: "Second node", choices: [AUTOMATIC, ...others], value: AUTOMATIC } },
    make: ({ partner }) =>
      declare("system", undefined, { copies: 2, partner: partner === AUTOMATIC ? undefined : partner }, system),
  });

const ONE = "none: keep one copy";
const changing = (system: Resource<"system">, others: string[]): Question =>
  ask({
    title: "Edit copies",
    about: "A new second node gets all data. With one copy, the system waits for its node after a failure.",
    fields: { partner: { label: "Second node", choices: [...others, ONE], value: system.spec.partner ?? ONE } },
    make: ({ partner }) => declare("system", undefined, partner === ONE ? { copies: 1 } : { partner }, system),
  });

/** A row for the protection of a system. */
export function MirrorRow({ system }: { system: Resource<"system"> }) {
  const { spec } = system;
  const others = useServers()
    .map(({ name }) => name)
    .filter((name) => name !== spec.node);
  const mirror = useApi("/v1/mirrors", {}, { enabled: spec.copies === 2, refetchInterval: 2_000 }).data?.items.find(
    (one) => one.system === system.name,
  );
  if (spec.copies !== 2 && (spec.floating || !others.length)) return null;
  return (
    <>
      <dt>Copies</dt>
      <dd className="row">
        <span className="grow">
          {spec.copies !== 2 || !mirror ? (
            spec.copies === 2 ? (
              "two"
            ) : (
              `one, on ${spec.node}`
            )
          ) : mirror.state === "protected" ? (
            `two, on ${mirror.node} and ${mirror.partner}`
          ) : (
            <span className={mirror.state === "syncing" ? "s2" : "warn"}>
              {mirror.state}: <Said text={mirror.detail} />
            </span>
          )}
        </span>
        <FormButton question={(spec.copies === 2 ? changing : keeping)(system, others)} look="quiet s" />
      </dd>
    </>
  );
}
