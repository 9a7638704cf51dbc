//! Handlers with which operators change members and roles.

use acp_io_daemon::PreparedCall;
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use acp_base::{Failure, Uid};
use acp_core_membership::Command;
use acp_io_daemon::{Call, Caller};
use acp_wire_api::{Empty, agent::PORT_DEFAULT, hub as api};
use acp_wire_model::Kind;

use super::App;
use crate::error::rejected;

pub(super) async fn rename(app: Arc<App>, call: Call<api::Rename>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("node {} is renamed to {}", call.request.name, call.request.to);
    let node = match app.snapshot().state.founded() {
        Some(_) => app.named(&call.request.name)?,
        None => app.alone(&call.request.name)?,
    };
    app.replica.read(|state| state.check_node_rename(node))?;
    let command = Command::Rename { node, to: call.request.to };
    app.prepare(command, effect, call.caller, call.context).await
}

pub(super) async fn readdress(app: Arc<App>, call: Call<api::Readdress>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("the node gets the address {}", call.request.address);
    let api::ReaddressRequest { name, address } = call.request;
    let node = match &name {
        Some(name) => app.may_readdress(app.named(name)?, &call.caller)?,
        None => App::calling_node(&app.snapshot(), &call.caller)?,
    };
    let bare = |_no_port| address.parse().map(|ip: IpAddr| SocketAddr::new(ip, PORT_DEFAULT));
    let address = address.parse().or_else(bare).map_err(|_no_address| {
        Failure::invalid(format!("address: {address:?} is not an IP address, with or without a port"))
    })?;
    app.prepare(Command::Readdress { node, address }, effect, call.caller, call.context).await
}

pub(super) async fn assign_domain(
    app: Arc<App>,
    call: Call<api::AssignDomain>,
) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("node {} is assigned to domain {}", call.request.name, call.request.domain);
    let command = Command::AssignDomain { node: app.named(&call.request.name)?, domain: call.request.domain };
    app.prepare(command, effect, call.caller, call.context).await
}

pub(super) async fn park(app: Arc<App>, call: Call<api::Park>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("node {} is parked", call.request.name);
    let node = app.named(&call.request.name)?;
    app.prepare(Command::Park { node }, effect, call.caller, call.context).await
}

pub(super) async fn unpark(app: Arc<App>, call: Call<api::Unpark>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("node {} is no longer parked", call.request.name);
    let node = app.named(&call.request.name)?;
    app.prepare(Command::Unpark { node }, effect, call.caller, call.context).await
}

pub(super) async fn list_roles(app: Arc<App>, _call: Call<api::ListRoles>) -> Result<api::ListRolesReply, Failure> {
    Ok(api::ListRolesReply { roles: app.snapshot().directory()?.roles.clone() })
}

pub(super) async fn set_role(app: Arc<App>, call: Call<api::SetRole>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("role {} is changed", call.request.name);
    let api::RoleRequest { name, units, nodes, requires, bootstrap } = call.request;
    let command = Command::SetRole { name, units, nodes, requires, bootstrap };
    app.prepare(command, effect, call.caller, call.context).await
}

impl App {
    fn named(&self, name: &acp_base::Name) -> Result<Uid, Failure> {
        let snapshot = self.snapshot();
        snapshot.directory()?;
        snapshot.state.member_named(name).map_err(|rejection| rejected(&rejection))
    }

    /// Returns the id of this node, which is not in a cluster.
    fn alone(&self, name: &acp_base::Name) -> Result<Uid, Failure> {
        let found = self.replica.read(|state| state.find(Kind::Node, name.as_str()).map(|node| node.uid));
        found.ok_or_else(|| Failure::not_found(format!("there is no node {name}: this node is not in a cluster")))
    }

    /// Checks that the caller may change the address of a node: a node only its own, an operator all.
    fn may_readdress(&self, node: Uid, caller: &Caller) -> Result<Uid, Failure> {
        match caller.node() {
            Some(other) if other != node => {
                let text = format!("{} can only change its own address, not that of another node", caller.actor());
                Err(Failure::new(acp_base::Code::PermissionDenied, text))
            }
            Some(_) | None => Ok(node),
        }
    }
}
