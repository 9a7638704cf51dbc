//! Adds ports to Open vSwitch for the network service, and removes them.

fn main() -> std::process::ExitCode {
    acp_network::switch_ports()
}
