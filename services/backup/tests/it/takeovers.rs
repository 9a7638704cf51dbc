//! The repositories tell whether another node has taken a system over.

use acp_wire_api::backup::{CheckNotTakenOver, CheckNotTakenOverRequest, worker::Takeover};
use acp_wire_model::Kind;

use crate::{World, name};

#[tokio::test]
async fn a_takeover_in_the_repository_counts_for_its_system_only() {
    let world = World::start().await;
    let check = async |system: &str| {
        let system = world.cluster.object(Kind::System, system).uid;
        let checked = world.client().call::<CheckNotTakenOver>(CheckNotTakenOverRequest { system }).await;
        checked.err().map(|failure| failure.message)
    };
    assert_eq!(check("web").await, None);

    let web = world.cluster.object(Kind::System, "web");
    world.fakes.add_takeover(Takeover { system: web.uid, version: web.version, node: name("n2") });
    // A backup reads the repository again.
    world.back_up().await.expect("a backup");
    assert_eq!(check("web").await.as_deref(), Some("n2 has taken it over from a backup"));
    assert_eq!(check("db").await, None);
}
