//! The certificate of the web interface on each node.

import { useState } from "react";
import { act, may } from "../../api/action";
import { useApi } from "../../api/client";
import { useConnection, useServers } from "../../api/live";
import { Head } from "../../components/basics";
import { groupOf, OpenFile, PlanEffects, textField } from "../../forms/flow";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { listed } from "../../lib/format";
import { memberStyle } from "../../lib/states";

const ROOT = groupOf("", "", [
  textField("pem", "Certificate and key", {
    "x-secret": true,
    "x-format": "multiline",
    description:
      "In PEM format: the certificate, the intermediate ones, and the private key. Leave it empty for the self-signed one.",
  }),
]);

export function Certificates() {
  const nodes = useServers().filter((one) => memberStyle(one).glyph === "runs");
  return (
    <section className="sec">
      <Head title="Certificate of this interface" />
      <ul className="lines">
        {nodes.map(({ uid, name }) => (
          <Certificate key={uid} node={name} />
        ))}
      </ul>
    </section>
  );
}

function Certificate({ node }: { node: string }) {
  const { data } = useApi("/v1/nodes/{node}/web-certificate", { node }, { refetchInterval: 60_000 });
  const [isOpen, setOpen] = useState(false);
  const isAdmin = may(useConnection().identity?.scope, "admin");
  const close = () => setOpen(false);
  return (
    <li className="row entry">
      <span className="grow wrapped">
        <b>{node}</b>
        <small className="s3 small">{listed(data?.names ?? [])}</small>
      </span>
      {isAdmin && (
        <button
          type="button"
          className="btn s"
          aria-haspopup="dialog"
          aria-label={`Replace certificate of ${node}`}
          onClick={() => setOpen(true)}
        >
          Replace
        </button>
      )}
      {isOpen && (
        <SchemaDialog title={`Certificate of ${node}`} close={close} isFlow>
          <SchemaForm
            id={`certificate ${node}`}
            root={ROOT}
            initial={{}}
            action={({ pem }: { pem?: string }) => ({
              ...act("setWebCertificate", "Replace", { pem }, node),
              command: pem ? `acpctl --node ${node} web --certificate FILE` : `acpctl --node ${node} web --self-signed`,
              hasSecret: true,
            })}
            label="Replace"
            hasPlan
            flow={{
              fieldOf: () => "/pem",
              below: (_value, _check, set) => <OpenFile label="Or open the files" take={(pem) => set({ pem })} />,
              effects: (_value, plan) => <PlanEffects plan={plan} />,
            }}
            done={close}
            cancel={close}
          />
        </SchemaDialog>
      )}
    </li>
  );
}
