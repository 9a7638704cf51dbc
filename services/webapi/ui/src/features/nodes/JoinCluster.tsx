//! The dialog that joins this node to a cluster. The session ends with it, so the sign-in form shows the result.

import { type Action, act } from "../../api/action";
import type { JoinReply } from "../../api/schema";
import { Effect } from "../../components/Effect";
import { groupOf, PlanEffects, textField } from "../../forms/flow";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { switchesOf } from "../../lib/spec";
import { useSessionEnd } from "./useSessionEnd";

const ROOT = groupOf("", "", [
  textField("token", "Join code", { isRequired: true, description: "On a node of the cluster: Nodes, Add node." }),
  groupOf("more", "All settings", [
    textField("name", "New name of this node"),
    textField("address", "Address", { description: "Default: the one from which this node reaches the cluster." }),
  ]),
]);

const action = ({ token = "", more }: { token?: string; more?: { name?: string; address?: string } }): Action => ({
  ...act("joinCluster", "Join", { token, ...more }),
  command: ["acpctl node join --token-file -", ...switchesOf({ as: more?.name, address: more?.address })].join(" "),
  hasSecret: true,
});

export default function JoinCluster({ close }: { close: () => void }) {
  const { end, failed } = useSessionEnd(close, {
    title: "The session has ended",
    text: "The result of the join is not known. If the cluster lists this node, sign in with an account of the cluster.",
  });
  return (
    <SchemaDialog title="Join a cluster" close={close} isFlow>
      <SchemaForm
        id="join"
        root={ROOT}
        initial={{}}
        action={action}
        label="Join"
        hasPlan
        flow={{
          fieldOf: ({ message }) => (/\bnode (named|called)|\bname\b/i.test(message) ? "/more/name" : "/token"),
          effects: (_value, plan) =>
            plan ? <PlanEffects plan={plan} /> : <Effect title="The users of this node are removed" />,
        }}
        done={(answer, { token }) => {
          const { cluster, node } = answer!.body as JoinReply;
          end({
            title: "Joined",
            text: `${node.name} is a member of ${cluster.name}. Sign in with an account of that cluster.`,
            host: /^acpj\/([\d.]+|\[[\da-f:]+\]):/.exec(String(token).trim())?.[1],
          });
        }}
        failed={failed}
        cancel={close}
      />
    </SchemaDialog>
  );
}
