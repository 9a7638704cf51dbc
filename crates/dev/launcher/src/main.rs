//! Entry point of `cargo xtask`: checks the host, builds `xtask` and executes it.
//!
//! The launcher builds in a second, so a missing requirement is reported before any long build. It shows the progress
//! of the first build, and is silent afterwards.
//!
//! **Invariant**: every cargo below it has the same compiler, so nothing is compiled twice (ADR 0009).

mod requirements;

use std::{
    env, io,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
};

/// Clippy compiles what it reads; with it in the compiler's place, checks, tests and nodes share one build.
const COMPILER: &str = "clippy-driver";

/// Exit status if the host lacks something.
const EXIT_UNMET_REQUIREMENT: u8 = 77;

fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("three folders below the workspace");
    let arguments: Vec<String> = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let host = requirements::Host::read(root);
    let problems = host.problems(&arguments);
    if !problems.is_empty() {
        problems.iter().for_each(|problem| eprintln!("error: {problem}"));
        return ExitCode::from(EXIT_UNMET_REQUIREMENT);
    }
    launch(root, &host).unwrap_or_else(|error| {
        eprintln!("error: cannot run cargo or what it has built: {error}");
        ExitCode::FAILURE
    })
}

fn launch(root: &Path, host: &requirements::Host) -> io::Result<ExitCode> {
    // A newer clippy has new lints, and some of them are errors.
    if env::var_os("RUSTC_WORKSPACE_WRAPPER").is_none() && host.has_oldest_rust() && host.has_linters {
        env::set_var("RUSTC_WORKSPACE_WRAPPER", COMPILER);
    }
    // Cargo describes this package in these variables. If they reach another cargo, it builds `ring` again.
    let names = env::vars_os().filter_map(|(name, _value)| name.into_string().ok());
    names
        .filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        .for_each(|name| env::remove_var(name));
    // All commands look for their programs there, whatever the user's configuration of cargo says.
    env::set_var("CARGO_TARGET_DIR", root.join("target"));
    let program = root.join("target/debug/xtask");
    let mut build = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build.args(["build", "--workspace", "--bin", "xtask"]).current_dir(root);
    if program.exists() {
        build.arg("--quiet");
    } else {
        eprintln!("▸ the project's own commands, built once");
    }
    if !build.status()?.success() {
        return Ok(ExitCode::FAILURE);
    }
    Err(Command::new(program).args(env::args_os().skip(1)).exec())
}
