//! The buttons that create, join and recover a cluster. Their dialogs are not part of the first load.

import { may } from "../../api/action";
import { useCluster, useConnection, useMembers } from "../../api/live";
import { useResources } from "../../api/resources";
import { onDemand } from "../../components/ErrorBoundary";
import { FlowButton } from "../../components/FlowButton";

const AddNode = onDemand(() => import("./AddNode"));
const JoinCluster = onDemand(() => import("./JoinCluster"));
const RecoverSite = onDemand(() => import("./RecoverSite"));

export const AddNodeButton = ({ look }: { look?: string }) => (
  <FlowButton label="Add node" scope="admin" path="/v1/tokens" look={look} dialog={AddNode} />
);
export const JoinButton = () => (
  <FlowButton label="Join a cluster" scope="admin" path="/v1/cluster/join" dialog={JoinCluster} />
);
const RecoverSiteButton = ({ label = "Recover a site", look }: { label?: string; look?: string }) => (
  <FlowButton label={label} scope="admin" path="/v1/site/restore" look={look} dialog={RecoverSite} />
);

/** The number of nodes whose configuration came from a kit, and whose systems are not back yet. */
export const useLostNodes = (): number => useMembers().filter(({ notes }) => "lost-site" in (notes?.tags ?? {})).length;

/** For the overview: a single node can join a cluster, and a site that is being recovered needs its second step. */
export function ClusterButtons() {
  const [cluster, lost] = [useCluster(), useLostNodes()];
  const { resources: systems, ready } = useResources("system");
  if (!may(useConnection().identity?.scope, "admin") || !cluster || (cluster.cluster && !lost)) return null;
  return (
    <div className="card row wrap" style={{ marginBottom: 14 }}>
      <span className="grow">
        {lost
          ? "The configuration of this site is back. Add the other hosts, and then recover its data."
          : "This node is in no cluster."}
      </span>
      <AddNodeButton />
      {lost ? <RecoverSiteButton label="Recover systems" look="s pri" /> : <JoinButton />}
      {!lost && ready && !systems.length && <RecoverSiteButton />}
    </div>
  );
}
