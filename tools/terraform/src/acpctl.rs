//! Runs `acpctl` for what the REST API does not offer: the user's context, tunnels, and files of any size.

use std::{
    io::{self, Write as _},
    process::Stdio,
};

use acp_base::{Code, Failure};
use serde_json::Value;
use tokio::{io::AsyncWriteExt as _, process::Command};

/// Variables that select a cluster. Those of this process must not win over the provider's settings.
const SELECTION: [&str; 4] = ["ACP_CONTEXT", "ACP_URL", "ACP_FINGERPRINT", "ACP_KEY_FILE"];

/// The program, with the cluster and the key of the provider.
pub(crate) struct Acpctl {
    pub(crate) variables: Vec<(&'static str, String)>,
    /// `None`: the credentials of the context.
    pub(crate) key: Option<String>,
}

impl Acpctl {
    /// Runs a command with this input, and returns its result.
    pub(crate) async fn run(&self, words: &[&str], input: &str) -> Result<Value, Failure> {
        let output = self.output(words, input).await.map_err(|error| {
            Failure::precondition(format!("cannot run acpctl {}: {error}; put acpctl into PATH", words[0]))
        })?;
        if output.status.success() {
            return Ok(serde_json::from_slice(&output.stdout).unwrap_or_default());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        let error: Value = serde_json::from_str(errors.lines().last().unwrap_or_default()).unwrap_or_default();
        let code = serde_json::from_value(error["code"].clone()).unwrap_or(Code::Internal);
        Err(Failure::new(code, error["message"].as_str().unwrap_or(errors.trim())))
    }

    async fn output(&self, words: &[&str], input: &str) -> io::Result<std::process::Output> {
        let (mut command, mut key_file) = (Command::new("acpctl"), tempfile::NamedTempFile::new()?);
        for name in SELECTION {
            command.env_remove(name);
        }
        // The provider uses full names, which the project of a context must not complete.
        command.env("ACP_PROJECT", acp_wire_model::project::DEFAULT);
        if let Some(key) = &self.key {
            key_file.write_all(key.as_bytes())?;
            command.env("ACP_KEY_FILE", key_file.path());
        }
        command.envs(self.variables.iter().cloned()).args(["-o", "json"]).args(words).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A program that has ended without reading says why.
            drop(stdin.write_all(input.as_bytes()).await);
        }
        child.wait_with_output().await
    }
}
