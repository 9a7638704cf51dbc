//! Connection to a node in a virtual machine: a single `ssh` connection, whose control socket is used to run commands
//! inside.
//!
//! The lab opens the connection. This module contains what other crates need: the location of the control socket, and
//! how to run a command.

use std::{
    io::IsTerminal as _,
    path::PathBuf,
    process::{Command, Stdio},
};

use crate::Layout;

/// Environment variable that is passed to commands. Secrets must not be in the arguments of a command.
pub const ENVIRONMENT: &str = "ACP_TOKEN";

/// Returns the control socket of the connection. It only exists for nodes in a virtual machine.
pub fn socket(layout: &Layout) -> PathBuf {
    layout.run().join("ssh")
}

/// Whether the connection works.
pub fn answers(layout: &Layout) -> bool {
    let mut check = Command::new("ssh");
    check.arg("-S").arg(socket(layout)).args(["-O", "check", "machine"]).stdout(Stdio::null()).stderr(Stdio::null());
    check.status().is_ok_and(|status| status.success())
}

/// Creates a command that runs inside the machine, with the node's programs first in the path and access to its
/// sockets.
pub fn command<'a>(layout: &Layout, words: impl IntoIterator<Item = &'a str>) -> Command {
    let (bin, run) = (layout.bin().display().to_string(), layout.run().display().to_string());
    let words: Vec<String> = words.into_iter().map(quoted).collect();
    let mut command = Command::new("ssh");
    if std::io::stdin().is_terminal() {
        command.arg("-t");
    }
    command.args(["-q", "-o", &format!("SendEnv={ENVIRONMENT}"), "-S"]).arg(socket(layout)).args(["machine", "--"]);
    command.arg(format!("PATH={}:$PATH ACP_RUN_DIR={} {}", quoted(&bin), quoted(&run), words.join(" ")));
    command
}

/// Quotes a word for the shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_preserves_a_single_shell_word() {
        let said = Command::new("sh").arg("-c").arg(format!("printf %s {}", quoted("a 'b' $HOME \\"))).output();
        assert_eq!(said.expect("sh is there").stdout, b"a 'b' $HOME \\");
    }
}
