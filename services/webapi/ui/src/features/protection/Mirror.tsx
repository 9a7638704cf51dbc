//! The second copy of a system: its state, and the forms that add and remove it.

import { declare, promoteMirror } from "../../api/actions";
import { useApi } from "../../api/client";
import { useMembers, useQuorum, useServers } from "../../api/live";
import type { Resource } from "../../api/resource";
import type { MirrorSummary, QuorumStatus } from "../../api/schema";
import { Said } from "../../components/basics";
import { ask, FormButton, type Question, YES_NO } from "../../forms/FormDialog";
import { listed } from "../../lib/format";
import { silentNodes } from "../../lib/states";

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

function promoting(mirror: MirrorSummary, target: string, quorum?: QuorumStatus): Question {
  const voters = quorum?.degraded ? quorum.voters.map((one) => one.name) : [];
  const lost = [...new Set([mirror.node, mirror.partner ?? target, ...voters])].filter((name) => name !== target);
  const areOff = `${listed(lost)} ${lost.length > 1 ? "are" : "is"} powered off`;
  return ask({
    title: `Continue on ${target}`,
    danger: true,
    about: `${mirror.system} starts from its copy on ${target}, without the writes that this copy lacks. If the other node returns with such writes, it keeps them in a file.`,
    fields: { off: { label: `I confirm that ${areOff}`, choices: YES_NO, value: "no" } },
    make: ({ off }) =>
      off === "yes" ? promoteMirror(target, mirror.system, lost) : `Check that ${areOff}, and confirm it.`,
  });
}

/** A row for the protection of a system. */
export function MirrorRow({ system }: { system: Resource<"system"> }) {
  const { spec } = system;
  const others = useServers()
    .map(({ name }) => name)
    .filter((name) => name !== spec.node);
  const mirror = useApi("/v1/mirrors", {}, { enabled: spec.copies === 2, refetchInterval: 2_000 }).data?.items.find(
    (one) => one.system === system.name,
  );
  const [quorum, silent] = [useQuorum(), silentNodes(useMembers())];
  const survivor = mirror && (silent.has(mirror.node) ? mirror.partner : mirror.node);
  const isStuck = mirror?.state === "blocked" || (quorum?.degraded && mirror && silent.has(mirror.node));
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
        {mirror && survivor && isStuck && <FormButton question={promoting(mirror, survivor, quorum)} look="quiet s" />}
        <FormButton question={(spec.copies === 2 ? changing : keeping)(system, others)} look="quiet s" />
      </dd>
    </>
  );
}
