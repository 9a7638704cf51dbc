//! Creates a VLAN together with the bridge that it needs. If the VLAN fails, the bridge stays, and a second attempt uses it.

use acp_base::{Failure, Name};
use acp_client::Connection;
use acp_io_daemon::new_uid;
use acp_wire_api::{
    cluster::{PlanAction, PlanStep},
    orchestrator::CreateVlanRequest,
    plan::Plan,
};
use acp_wire_model::Kind;
use serde_json::json;

use super::{
    Procedure,
    launch::check_free,
    stack::{StackStep, up::Declaration},
};
use crate::steps::Step;

pub(crate) async fn prepare(acp: Connection, request: CreateVlanRequest) -> Result<Procedure, Failure> {
    let CreateVlanRequest { name, port, vlan, at } = request;
    check_free(&acp, Kind::Network, &name).await?;
    let mut bridge = json!({ "uplink": port });
    for one in &at {
        let (node, port) = one.split_once('=').ok_or_else(|| Failure::invalid("at: write it like n2=eno2"))?;
        bridge["at"][node]["uplink"] = json!(port);
    }
    let (networks, mut all) = (acp.objects().list(Kind::Network, Vec::new()).await?, Vec::new());
    let declaration = |name, spec| Declaration { kind: Kind::Network, name, uid: new_uid(), spec };
    let (trunk, nodes) = match networks.iter().find(|network| network.spec["uplink"] == port.as_str()) {
        Some(found) if !at.is_empty() && found.spec["at"] != bridge["at"] => {
            return Err(Failure::precondition(format!(
                "at: network {} has port {port}, with other cards for these nodes; change them there",
                found.name
            )));
        }
        Some(found) => (found.name.clone(), found.spec["nodes"].clone()),
        None => {
            let is_free = |one: &String| *one != name.as_str() && networks.iter().all(|network| network.name != *one);
            let mut names = ["lan".to_owned()].into_iter().chain((2..).map(|number| format!("lan-{number}")));
            let free = names.find(is_free).expect("there are more numbers than networks");
            all.push(declaration(free.parse::<Name>().expect("it has letters, digits and dashes"), bridge));
            (free, json!(null))
        }
    };
    let mut effects =
        Vec::from_iter(all.first().map(|_new| format!("network {trunk} is created as the bridge on {port}")));
    effects.push(format!("network {name} is created as VLAN {vlan} of {trunk}"));
    all.push(declaration(name.clone(), json!({ "trunk": trunk, "vlan": vlan, "nodes": nodes })));
    let step = |one: &Declaration| PlanStep {
        spec: Some(one.spec.clone()),
        ..PlanStep::new(PlanAction::Create, Kind::Network, one.name.clone())
    };
    let changes = acp.objects().plan(all.iter().map(step).collect()).await?;
    Ok(Procedure {
        verb: "network-add-vlan",
        object: (Kind::Network, name.to_string()),
        objects: all.iter().map(|one| one.uid).collect(),
        // The VLAN is declared after the nodes have applied the bridge.
        steps: all.into_iter().map(|one| Step::Stack(StackStep::Declare(vec![one]))).collect(),
        undone: None,
        plan: Plan { changes, effects, ..Plan::default() }.without_checking("whether the switch passes this VLAN"),
    })
}
