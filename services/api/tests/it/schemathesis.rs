//! Property-based test with schemathesis: all requests that the OpenAPI document allows get a documented response.

use std::{path::PathBuf, process::Stdio};

use tokio::process::Command;

use crate::harness::{World, admin};

mod slow {
    use super::*;

    /// Runs `tests/schemathesis.sh` against this API.
    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn generated_requests_get_documented_answers() {
        let python = acp_dev_fixtures::python::interpreter().expect("the Python packages can be installed");
        let program = python.with_file_name("schemathesis");
        let world = World::start().await;
        let script = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/schemathesis.sh");
        let mut command = Command::new(script);
        command.arg(format!("http://{}", world.address)).env("ACP_SCHEMATHESIS", program).env("ACP_KEY", admin());
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await.expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    }
}
