//! The support bundle on the page of the nodes. Only admins see it.

import { may } from "../../api/action";
import { useConnection } from "../../api/live";
import { Head } from "../../components/basics";
import { DownloadButton } from "../../components/DownloadButton";

export function SupportBundle() {
  const { identity } = useConnection();
  if (!may(identity?.scope, "admin")) return null;
  return (
    <section className="sec">
      <Head title="Support bundle" />
      <div className="row wrap">
        <p className="s2 grow wrapped">
          One file with the versions, health, events and logs of all nodes. It has names and IP addresses, but no
          secrets and no output of guests. ACP sends it nowhere.
        </p>
        <DownloadButton path="/v1/support-bundle" name="acp-support-bundle.tar.gz" />
      </div>
    </section>
  );
}
