//! Handlers that admit nodes: the first node of a cluster, nodes with a token, and renewal of certificates.

use std::sync::Arc;

use acp_base::{Code, Failure, Uid, to_hex};
use acp_core_membership::{Command, Digest};
use acp_io_daemon::{Call, CallContext, Caller};
use acp_io_failpoint::point;
use acp_io_pki::{Authority, Request};
use acp_wire_api::{hub as api, principal::PrincipalKind};
use rustls::pki_types::UnixTime;

use super::App;
use crate::{
    error::{rejected, unusable},
    joining_node::{VerifiedNewcomer, digest, signing_request},
    local_voter::{blocking, no_log},
    metrics,
    snapshot::Snapshot,
};

pub(super) async fn init(app: Arc<App>, call: Call<api::InitCluster>) -> Result<api::AdmissionReply, Failure> {
    let VerifiedNewcomer { node, request } = VerifiedNewcomer::read(call.request.node)?;
    let uid = node.uid;
    let (cluster, authority) = app.make_authority().await?;
    let authority = to_hex(authority.certificate());
    let made = Command::Init { cluster, name: call.request.cluster, authority, node };
    let key = Command::SetController { node: uid, checkpoint_key: Some(app.founding.key.public()) };
    app.command(made, &call.caller, &call.context).await?;
    let snapshot = app.command(key, &call.caller, &call.context).await?;
    // A new cluster uses the newest feature level, even if this node's log was created with an older one.
    if let Err(failure) = app.upgrade(&call.caller.actor(), &call.context).await {
        tracing::warn!(reason = %failure, "the new cluster starts with an older feature level");
    }
    app.admitted(&snapshot, uid, &request).await
}

pub(super) async fn join(app: Arc<App>, call: Call<api::Join>) -> Result<api::AdmissionReply, Failure> {
    let name = call.request.node.name.clone();
    match app.try_join(call.request, &call.caller, &call.context).await {
        Ok(admitted) => {
            metrics::admitted();
            Ok(admitted)
        }
        Err(failure) => {
            metrics::join_refused(failure.code.name());
            app.log_refusal(&call.caller, "join", name.as_str(), &failure);
            Err(failure)
        }
    }
}

pub(super) async fn plan(app: Arc<App>, call: Call<api::PlanJoin>) -> Result<api::JoinPlan, Failure> {
    let token = Digest::of(call.request.token.as_bytes());
    let presented = VerifiedNewcomer::read(call.request.node)?;
    let snapshot = app.newest(&call.context).await?;
    let now_ms = acp_io_daemon::wall_now().0;
    let planned = app.replica.read(|state| state.plan_rejoin(&token, &presented.node, now_ms));
    let plan = planned.map_err(|rejection| rejected(&rejection))?;
    let directory = snapshot.directory()?;
    Ok(api::JoinPlan {
        cluster: directory.cluster.clone(),
        nodes: u64::try_from(directory.nodes.len()).unwrap_or(u64::MAX),
        obstacles: plan.obstacles.iter().map(ToString::to_string).collect(),
        code: plan.obstacles.first().map(|obstacle| obstacle.code().name().to_owned()),
        root_key: plan.root_key,
        now_ms,
    })
}

pub(super) async fn renew(
    app: Arc<App>,
    call: Call<api::RenewCertificate>,
) -> Result<api::RenewCertificateReply, Failure> {
    let snapshot = app.snapshot();
    let node = App::calling_node(&snapshot, &call.caller)?;
    let request = signing_request(&call.request.signing_request)?;
    if let Err(refused) = may_renew(&snapshot, node, &call.caller, &request) {
        metrics::renewal_refused(refused.label);
        app.log_refusal(&call.caller, "renewal", &node.to_string(), &refused.failure);
        return Err(refused.failure);
    }
    Ok(api::RenewCertificateReply { certificate: app.certify(&snapshot, node, &request).await? })
}

/// Reason why a certificate is not renewed.
struct RenewalRefusal {
    label: &'static str,
    failure: Failure,
}

impl RenewalRefusal {
    fn new(label: &'static str, text: String) -> Self {
        Self { label, failure: Failure::new(Code::PermissionDenied, text) }
    }
}

/// Checks that a certificate may be renewed. Only a member can renew it, with the key that it joined with. So a
/// certificate that was stolen without its key cannot be renewed, and a node that has lost its key has to join again.
fn may_renew(snapshot: &Snapshot, node: Uid, caller: &Caller, request: &Request) -> Result<(), RenewalRefusal> {
    let Some(member) = snapshot.state.members().get(&node) else {
        let failure = Failure::not_found(format!("node {node} is not a member: it was removed or has left"));
        return Err(RenewalRefusal { label: "no_member", failure });
    };
    let other = || {
        let name = &member.name;
        let text = format!("this is not the key that node {name} joined with: remove {name} and let it join again");
        RenewalRefusal::new("other_key", text)
    };
    let asked = digest(request.key()).map_err(|failure| RenewalRefusal { label: "failed", failure })?;
    if !snapshot.is_key_of(node, &asked) {
        return Err(other());
    }
    // The old certificate may have expired. It only proves that the caller has the key.
    let renewal = caller.principal().filter(|principal| principal.kind == PrincipalKind::Renewal);
    let proved = |text: &Option<String>| text.as_ref().and_then(|text| text.parse().ok()) == Some(member.key);
    if renewal.is_none_or(|principal| proved(&principal.fingerprint)) { Ok(()) } else { Err(other()) }
}

impl App {
    /// Creates the authority that signs the certificates of the new cluster, in which this node is alone.
    async fn make_authority(&self) -> Result<(Uid, Arc<Authority>), Failure> {
        // The lock prevents that this hub is prepared or retired meanwhile.
        let _seat = self.local_voter.take().await;
        let cluster = self.replica.position().borrow().cluster.ok_or_else(no_log)?;
        if let Some(authority) = self.replica.authority() {
            return Ok((cluster, authority));
        }
        if let Some(founded) = self.snapshot().state.founded() {
            let founded = founded.name.clone();
            return Err(Failure::precondition(format!("this node is in cluster {founded}, but is not a controller")));
        }
        let authority = self.ensure_authority(cluster).await?;
        point("hub.init.authority-made")?;
        self.replica.set_authority(Some(Arc::clone(&authority)));
        Ok((cluster, authority))
    }

    /// Opens or creates the authority of a log without members. The caller holds the lock of the voter.
    pub(super) async fn ensure_authority(&self, cluster: Uid) -> Result<Arc<Authority>, Failure> {
        let directory = self.local_voter.directory();
        let made = blocking(move || Authority::ensure(&directory, cluster, UnixTime::now())).await?;
        made.map(Arc::new).map_err(|error| unusable(&error))
    }

    async fn try_join(
        &self,
        request: api::JoinRequest,
        caller: &Caller,
        context: &CallContext,
    ) -> Result<api::AdmissionReply, Failure> {
        // A node is not admitted if this hub cannot sign its certificate.
        self.snapshot().authority()?;
        let before = self.newest(context).await?;
        let token = Digest::of(request.token.as_bytes());
        let VerifiedNewcomer { node, request } = VerifiedNewcomer::read(request.node)?;
        let uid = node.uid;
        let command = match before.state.is_gone(uid) {
            true => Command::Rejoin { token, node },
            false => Command::Join { token, node },
        };
        let snapshot = self.command(command, caller, context).await?;
        self.admitted(&snapshot, uid, &request).await
    }

    pub(super) async fn admitted(
        &self,
        snapshot: &Snapshot,
        node: Uid,
        request: &Request,
    ) -> Result<api::AdmissionReply, Failure> {
        let certificate = self.certify(snapshot, node, request).await?;
        Ok(api::AdmissionReply { certificate, directory: snapshot.directory()?.clone() })
    }
}
