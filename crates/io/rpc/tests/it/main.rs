//! Tests calls through an agent, over real sockets and with the real server code of daemons. The agent is a fake.

mod declared;
mod hypervisor;
mod retries;
mod ways;

use acp_dev_fakes::Nodes;
use acp_io_rpc::Client;

/// Returns a client on `n1`.
fn client(nodes: &Nodes) -> Client {
    Client::new(nodes.run("n1"))
}
