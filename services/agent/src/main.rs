//! The agent daemon as its own program. Only the integration tests of this crate start it; nodes run `acp`.

fn main() -> std::process::ExitCode {
    acp_agent::main()
}
