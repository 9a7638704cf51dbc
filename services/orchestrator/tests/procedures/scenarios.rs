//! The scenarios, and the sites that several of them use.

use acp_dev_fakes::site::Site;
use acp_wire_model::Kind;
use serde_json::json;

use crate::scenario::Scenario;

/// Makes a test of each of these scenarios, and lists them in `ALL`.
macro_rules! scenarios {
    ($($scenario:ident),+ $(,)?) => {
        pub(super) const ALL: &[fn() -> $crate::scenario::Scenario] = &[$($scenario),+];

        mod survives_faults {
            $(
                #[test]
                fn $scenario() {
                    $crate::sweep::check(super::$scenario());
                }
            )+
        }
    };
}

mod cluster;
mod imports;
mod recoveries;
mod rolling_upgrade;
mod stacks;
mod systems;
mod updates;

/// The tag in the registry from which the containers come.
const BOX: &str = "docker://registry.test/box:1";

pub(crate) fn all() -> impl Iterator<Item = Scenario> {
    let lists = [cluster::ALL, imports::ALL, recoveries::ALL, stacks::ALL, systems::ALL, updates::ALL];
    lists.into_iter().flatten().map(|scenario| scenario())
}

/// Returns a site with the running container `db`, whose disk has the record `rows`.
fn with_container() -> Site {
    let mut site = Site::new();
    site.add_container_image("box-1", BOX);
    let disks = json!({ "root": { "image": "box-1" }, "own": { "mount": "/", "size_bytes": 64 << 20 } });
    site.declare(Kind::System, "db", json!({ "disks": disks, "container": { "health_check": { "probe": "true" } } }));
    site.start("db");
    site.write_disks("db", "rows");
    site
}

/// Returns a site with the stopped virtual machine `web`, whose disk has the record `pages`.
fn with_machine() -> Site {
    let mut site = Site::new();
    site.add_machine_image("debian");
    add_machine(&mut site, "n1", "web", "pages");
    site
}

fn add_machine(site: &mut Site, node: &str, name: &str, record: &str) {
    site.declare(Kind::System, name, json!({ "node": node, "disks": { "root": { "image": "debian" } } }));
    site.write_disks(name, record);
}
