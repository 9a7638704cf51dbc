//! Takes a PCI or USB device from the host, or returns it.

fn main() -> std::process::ExitCode {
    acp_hypervisor::bind_device()
}
