//! The dialog that shows a new join code. A single node creates its cluster first.

import { IconKey, IconServer2 } from "@tabler/icons-react";
import { useEffect, useRef, useState } from "react";
import { act } from "../../api/action";
import { createToken } from "../../api/actions";
import { useCluster, useMembers } from "../../api/live";
import type { CreateTokenReply } from "../../api/schema";
import { Command, Refusal, useRun } from "../../components/ActionButton";
import { Waiting } from "../../components/basics";
import { Effect } from "../../components/Effect";
import { groupOf, textField } from "../../forms/flow";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { listed } from "../../lib/format";
import { word } from "../../lib/spec";

const NAME = "site";

/** The address at which this browser has reached the node, if other nodes can use it. */
export const ownAddress = (host = location.hostname): string | undefined =>
  /^(?!127\.)[\d.]+$|^\[(?!::1\]).*\]$/.test(host) ? host.replace(/[[\]]/g, "") : undefined;

export default function AddNode({ close }: { close: () => void }) {
  const status = useCluster();
  const [isCreated, setCreated] = useState(false);
  // The form stays until its request is answered.
  const [isAlone, setAlone] = useState<boolean>();
  if (status && isAlone === undefined) setAlone(!status.cluster);
  const needsCluster = isAlone && !isCreated;
  return (
    <SchemaDialog title="Add node" close={close} isFlow={needsCluster}>
      {!status ? (
        <Waiting />
      ) : needsCluster ? (
        <CreateCluster done={() => setCreated(true)} cancel={close} />
      ) : (
        <JoinCode />
      )}
    </SchemaDialog>
  );
}

function CreateCluster({ done, cancel }: { done: () => void; cancel: () => void }) {
  const action = ({ name = NAME, address }: { name?: string; address?: string }) => ({
    ...act("initCluster", "Create cluster", { name, address }),
    command: `acpctl cluster init ${word(name)}${address ? ` --address ${word(address)}` : ""}`,
  });
  const description =
    "Other nodes connect to this address, so it must not change. Default: the first one of this host.";
  return (
    <SchemaForm
      id="cluster"
      root={groupOf("", "", [
        textField("name", "Cluster name", { default: NAME }),
        textField("address", "Address", { description }),
      ])}
      initial={{ address: ownAddress() }}
      action={action}
      label="Create cluster"
      hasPlan={false}
      about="This node is in no cluster yet."
      flow={{
        fieldOf: ({ message }) => (/address/.test(message) ? "/address" : /\bname\b/.test(message) ? "/name" : ""),
        effects: () => (
          <>
            <Effect icon={IconServer2} title="This node becomes the first of a cluster">
              its systems keep running, and its users stay signed in
            </Effect>
            <Effect icon={IconKey} title="You get a join code for the next node" />
          </>
        ),
      }}
      done={done}
      cancel={cancel}
    />
  );
}

function JoinCode() {
  const [code, setCode] = useState<string>();
  const creating = useRun(({ body }) => setCode((body as CreateTokenReply).join_code));
  const members = useMembers().map(({ name }) => name);
  const before = useRef<string[]>(undefined);
  useEffect(() => {
    if (before.current || !members.length) return;
    before.current = members;
    void creating.run(createToken());
  });
  const joined = members.filter((name) => before.current && !before.current.includes(name));
  if (joined.length)
    return (
      <div className="stack" role="status">
        <p>{listed(joined)} has joined.</p>
        {members.length === 2 && (
          <p className="s2">
            Two nodes have no majority when one fails. Add a third one, or read about{" "}
            <a href="/docs/how-to/two-servers.html" target="_blank" rel="noreferrer">
              failover with two servers
            </a>
            .
          </p>
        )}
      </div>
    );
  return (
    <div className="stack">
      <p>
        Open the web interface of the new node, choose <b>Join a cluster</b>, and paste this code. It works once, within
        an hour. Whoever has it gets the rights of an admin.
      </p>
      {code ? (
        <section aria-label="Join code">
          <Command text={code} />
        </section>
      ) : creating.refused ? (
        <Refusal run={creating} />
      ) : (
        <Waiting rows={2} />
      )}
    </div>
  );
}
