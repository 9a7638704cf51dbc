//! Tests of the whole daemon. The cluster service and the framework are simulated.

use std::{collections::BTreeMap, fs, time::Duration};

use acp_dev_fakes::{ClusterStandIn, FrameworkStandIn};
use acp_dev_wait::{seen, wait_for_async};
use acp_dns::{Config, Dns};
use acp_io_daemon::{Context, Daemon as _, Router};
use acp_wire_model::{Kind, object::Facet};
use serde_json::json;

/// Time limit for everything in these tests.
const LIMIT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn resolvers_run_while_there_is_a_zone_and_read_each_change() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = ClusterStandIn::start(directory.path(), "dns");
    let framework = FrameworkStandIn::start(directory.path(), |_request| None);
    // It answers that it knows no members.
    let agent = Context::for_test("agent", directory.path(), Vec::new());
    agent.serve(Router::new()).expect("a free socket");
    let context = Context::for_test("dns", directory.path(), (Dns::INTERFACES)());
    fs::create_dir_all(&context.paths.state).expect("a directory");
    let config = Config { name_servers: Some(vec![[192, 0, 2, 53].into()]), ..Config::default() };
    let own = context.clone();
    context.tasks.spawn("dns", async move { Dns::run(config, own).await.expect("it runs") });

    let zone = |address: &str| json!({"records": {"db": {"to": address}}});
    let read_by_both = |times: usize| {
        let signals = vec!["HUP".to_owned(); times];
        BTreeMap::from(["resolver@guests", "resolver@node"].map(|unit| (unit.to_owned(), signals.clone())))
    };
    for (times, address) in [(1, "192.0.2.7"), (2, "192.0.2.8")] {
        cluster.declare(Kind::Zone, "default", zone(address));
        let units = async || seen(framework.units(), |units| *units == read_by_both(times));
        wait_for_async("the resolvers to read the names", LIMIT, units).await.expect("in time");
        let hosts = fs::read_to_string(context.paths.state.join("hosts")).expect("it is written");
        assert!(hosts.contains(&format!("{address} db.acp.internal")), "{hosts}");
        let status = cluster.slot(Kind::Zone, "default", Facet::Status);
        assert_eq!((&status["names"], &status["reason"]), (&json!(1), &json!("")), "{status}");
    }
    cluster.delete(Kind::Zone, "default");
    let units = async || seen(framework.units(), BTreeMap::is_empty);
    wait_for_async("the resolvers to end", LIMIT, units).await.expect("in time");
    assert_eq!(context.health.reason(), "");
    context.drain.cancel();
    assert!(context.tasks.join(LIMIT).await, "tasks are left");
    framework.stop().await;
    cluster.stop().await;
}
