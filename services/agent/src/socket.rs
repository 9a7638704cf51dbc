//! Connections to the sockets of this node's services.

use std::{
    io,
    time::{Duration, Instant},
};

use acp_base::{Code, Failure};
use acp_core_membership::roles::SERVER_UNITS;
use acp_io_node_link::ConversationHeader;
use acp_wire_api::{
    daemon::{ActFor, ActForRequest},
    framework::{GetUnit, UnitRequest},
    principal::Principal,
    routing,
};

use crate::{
    guest_access::GuestAccess,
    limits::{LOOK_PAUSE, SOCKET_LIMIT},
    local_call::LocalCall,
    node::Node,
};

/// Time limit for the framework to report whether a service runs.
const FRAMEWORK_LIMIT: Duration = Duration::from_millis(500);

/// Maximum length of an instance name, as in the framework.
const INSTANCE_LEN_MAX: usize = 64;

/// Checks that the service exists, and that the instance name is valid.
pub(crate) fn check(service: &str, instance: Option<&str>) -> Result<(), Failure> {
    if routing::placement(service).is_none() {
        return Err(Failure::not_found(format!("there is no service {service:?} that can be called on a node")));
    }
    match (instance, routing::has_instances(service)) {
        (None, false) => Ok(()),
        (None, true) => {
            Err(Failure::invalid(format!("{service} has several instances on a node: give the name of one")))
        }
        (Some(_), false) => Err(Failure::invalid(format!("{service} has no instances"))),
        (Some(instance), true) if is_instance(instance) => Ok(()),
        (Some(instance), true) => Err(Failure::invalid(format!("{instance:?} is not a valid instance name"))),
    }
}

/// Checks the instance name by the rules of the framework, so that it cannot lead to another path.
fn is_instance(text: &str) -> bool {
    let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    !text.is_empty() && text.len() <= INSTANCE_LEN_MAX && !text.starts_with('.') && text.chars().all(is_good)
}

/// Returns whether a service of this node has no process, because it was stopped or has failed. Its socket still
/// exists, so a caller would wait in vain. Hubs are excluded: they are called all the time and report their state
/// themselves.
pub(crate) async fn is_off(node: &Node, service: &str) -> bool {
    if service == "hub" {
        return false;
    }
    let framework = node.context.client.own("framework").deadline(FRAMEWORK_LIMIT);
    let unit = framework.call::<GetUnit>(UnitRequest { name: service.to_owned() }).await;
    unit.is_ok_and(|reply| reply.unit.status.pid.is_none())
}

pub(crate) fn off(node: &Node, service: &str) -> Failure {
    let here = node.name();
    let text =
        format!("{service} is not running on node {here}; to start it: acpctl --node {here} service start {service}");
    Failure::unavailable(text)
}

/// Connects to a service of this node with the agent's own rights. Waits while the service is starting.
pub(crate) async fn connect(node: &Node, service: &str, instance: Option<&str>) -> Result<LocalCall, Failure> {
    check(service, instance)?;
    let is_witness = || node.member().and_then(|member| member.of(member.me)).is_some_and(|own| own.is_witness());
    if SERVER_UNITS.contains(&service) && is_witness() {
        return Err(Failure::precondition(format!(
            "{} is a witness, which does not run {service}; choose a server",
            node.name()
        )));
    }
    let run = &node.context.paths.run;
    let (path, peer) = match instance {
        None => (run.join(format!("{service}.sock")), service.to_owned()),
        Some(instance) => (run.join(service).join(format!("{instance}.sock")), format!("{service}@{instance}")),
    };
    let started = Instant::now();
    loop {
        let error = match LocalCall::connect(&path, &peer) {
            Ok(local_call) => return Ok(local_call),
            Err(error) => error,
        };
        let here = node.context.node();
        match error.kind() {
            io::ErrorKind::NotFound if instance.is_some() => {
                return Err(Failure::not_found(format!("{peer} is not running on node {here}")));
            }
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused | io::ErrorKind::WouldBlock
                if started.elapsed() < SOCKET_LIMIT =>
            {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
            _ => return Err(Failure::unavailable(format!("{peer} does not answer on node {here}: {error}"))),
        }
    }
}

/// Connects to a service so that every call is made on behalf of the principal.
pub(crate) async fn connect_for(
    node: &Node,
    opening: &ConversationHeader,
    mut principal: Principal,
    id: &str,
) -> Result<(LocalCall, Option<GuestAccess>), Failure> {
    let guest =
        GuestAccess::check(node.context.client.with_request_id(id), &mut principal, opening.instance.as_deref())
            .await?;
    // The instance on another node can answer as well.
    let is_single = routing::placement(&opening.service) == Some(routing::Placement::Single);
    if is_single && is_off(node, &opening.service).await {
        return Err(off(node, &opening.service));
    }
    let mut local_call = connect(node, &opening.service, opening.instance.as_deref()).await?;
    let request = ActForRequest { principal };
    local_call.call::<ActFor>(&request, id, SOCKET_LIMIT).await.map_err(|failure| {
        // The caller has not called anything yet.
        let code = if failure.code == Code::Unavailable { Code::Unavailable } else { Code::Internal };
        Failure::new(
            code,
            format!("{} did not accept the caller's identity from the agent: {failure}", opening.service),
        )
    })?;
    Ok((local_call, guest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_name_cannot_escape_its_directory() {
        check("vmm", Some("a_b-c.d")).expect("a good one");
        check("storage", None).expect("one on each node");
        for bad in ["", "..", ".x", "a/b", "../hub", "a\0", "é", &"x".repeat(65)] {
            assert_eq!(check("vmm", Some(bad)).expect_err(bad).code, Code::InvalidArgument);
        }
        for (service, instance, code) in [
            ("vmm", None, Code::InvalidArgument),
            ("hub", Some("a"), Code::InvalidArgument),
            ("storage-worker", Some("a"), Code::NotFound),
            ("../hub", None, Code::NotFound),
            ("", None, Code::NotFound),
        ] {
            assert_eq!(check(service, instance).expect_err(service).code, code);
        }
    }
}
