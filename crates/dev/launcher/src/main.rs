//! Entry point of `cargo xtask`: builds `xtask` and executes it.
//!
//! With a quiet alias, Cargo shows no progress while it builds. With a normal alias, it adds two lines to every
//! command. This launcher builds in a second. It shows the progress of the first build, and is silent afterwards.
//!
//! **Invariant**: every cargo below it has the same compiler, so nothing is compiled twice (ADR 0009).

use std::{
    env,
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode, Stdio},
};

/// Clippy compiles what it reads; with it in the compiler's place, checks, tests and nodes share one build.
const COMPILER: &str = "clippy-driver";

fn main() -> ExitCode {
    match launch() {
        Ok(status) => status,
        Err(error) => {
            // Nothing can be done about an output that is closed.
            drop(writeln!(io::stderr(), "error: cannot run cargo or what it has built: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn launch() -> io::Result<ExitCode> {
    let wrapper = env::var_os("RUSTC_WORKSPACE_WRAPPER").or_else(|| has_clippy().then(|| COMPILER.into()));
    let with_wrapper = |command: &mut Command| {
        if let Some(wrapper) = &wrapper {
            command.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
        }
    };
    let program = env::current_exe()?.with_file_name("xtask");
    let mut build = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build.args(["build", "--package", "xtask"]).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")));
    with_wrapper(&mut build);
    if program.exists() {
        build.arg("--quiet");
    } else {
        writeln!(io::stderr(), "▸ the project's own commands, built once")?;
    }
    let built = build.status()?;
    if !built.success() {
        return Ok(ExitCode::FAILURE);
    }
    let mut xtask = Command::new(program);
    xtask.args(env::args_os().skip(1));
    with_wrapper(&mut xtask);
    Err(xtask.exec())
}

/// Whether clippy is installed: rustup has a name for it in the search path also when it is not.
fn has_clippy() -> bool {
    let mut version = Command::new(COMPILER);
    version.arg("-V").stdout(Stdio::null()).stderr(Stdio::null());
    version.status().is_ok_and(|status| status.success())
}
