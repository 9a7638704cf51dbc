//! Handlers with which the agent lets this node join and leave a cluster.

use std::sync::Arc;

use acp_base::{Change, Failure};
use acp_io_daemon::Call;
use acp_wire_api::cluster::{JoinLog, JoinLogReply, LeaveLog};
use tokio::sync::oneshot;

use super::App;
use crate::cluster_switch::{Switch, SwitchReplySender};

pub(super) async fn enter(app: Arc<App>, call: Call<JoinLog>) -> Result<JoinLogReply, Failure> {
    let request = call.request;
    app.switch(|answer| Switch::JoinLog { request, answer }).await
}

pub(super) async fn part(app: Arc<App>, _call: Call<LeaveLog>) -> Result<JoinLogReply, Failure> {
    app.switch(|answer| Switch::LeaveLog { answer }).await
}

impl App {
    async fn switch(&self, switch: impl FnOnce(SwitchReplySender) -> Switch) -> Result<JoinLogReply, Failure> {
        let (answer, done) = oneshot::channel();
        let ending = || Failure::unavailable("the cluster service is stopping");
        self.switches.send(switch(answer)).await.map_err(|_unsent| ending())?;
        let given_up = || Failure::unavailable("a newer call has replaced this one").changed(Change::Unknown);
        done.await.map_err(|_dropped| given_up())?
    }
}
