//! `docs`: builds the manual in `target/book` with mdBook, and checks its links with lychee.
//!
//! mdBook reads a copy of `docs`, to which the generated pages and the pages from other directories are added.
//!
//! **Invariant**: only `docs` and `release` install mdBook, and only `docs` installs lychee.

pub(crate) mod configuration;
mod pages;
mod scripts;
pub(crate) mod varlink;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use acp_dev_fixtures::python;
use anyhow::{Context as _, Result};

use crate::{
    command::{output, run, workspace},
    out, packages,
    programs::Build,
    test::cargo_tool,
};

/// Versions that are installed if the programs are missing.
const MDBOOK_VERSION: &str = "0.5.4";
const LYCHEE_VERSION: &str = "0.25.1";

/// Builds the manual, and fails if a link has no target.
pub(crate) fn docs(with_pictures: bool) -> Result<()> {
    Build::Debug.run()?;
    if with_pictures {
        take_pictures()?;
    }
    let book = build(&Build::Debug.dir())?;
    let mut lychee = Command::new(cargo_tool("lychee", LYCHEE_VERSION)?);
    lychee.args(["--offline", "--include-fragments", "--no-progress", "--root-dir"]).arg(&book);
    // A pattern, because lychee skips the files of a directory that Git ignores.
    lychee.arg("**/*.html").current_dir(&book);
    out::noisy_step("links", |_note| run(&mut lychee))?;
    out::line(format_args!("open {}, or /docs/ on a running node", book.join("index.html").display()));
    Ok(())
}

/// Takes the picture of the web interface, in a lab that exists only for this.
fn take_pictures() -> Result<()> {
    packages::ensure(&["chromium"])?;
    let (xtask, python, root) = (std::env::current_exe()?, python::interpreter()?, workspace());
    let lab = |words: &[&str]| {
        let mut lab = Command::new(&xtask);
        lab.args(["lab", "--dir"]).arg(root.join("target/picture-lab")).args(words);
        lab
    };
    let mut script = lab(&["exec", "n1", "--"]);
    script.arg(python).arg("-B").args(["tests/e2e/web/picture.py", "docs/web.png"].map(|path| root.join(path)));
    script.env("TEST_KEPT", root.join("target/e2e/web/picture"));
    let taken = run(&mut lab(&["up", "--nodes", "3"])).and_then(|()| run(&mut script));
    taken.and(run(&mut lab(&["down", "--purge"])))
}

/// Builds the manual, with the reference of the programs in this directory. Returns the directory of the manual.
pub(crate) fn build(programs: &Path) -> Result<PathBuf> {
    let mdbook = cargo_tool("mdbook", MDBOOK_VERSION)?;
    let (source, book) = (workspace().join("target/book-source"), workspace().join("target/book"));
    out::step("manual", |_note| {
        if source.exists() {
            fs::remove_dir_all(&source).with_context(|| format!("cannot remove {}", source.display()))?;
        }
        pages::copy(&source)?;
        let commands = output(Command::new(programs.join("acpctl")).args(["help", "markdown"]))?;
        write(&source.join("reference/commands.md"), commands)?;
        write(&source.join("reference/configuration.md"), configuration::page(programs)?)?;
        let page = source.join("interfaces.md");
        write(&page, read(&page)? + &varlink::sections())?;
        // mdBook empties the directory and keeps it, so a node that has it as a bind mount sees the new files.
        output(Command::new(&mdbook).arg("build").arg(&source).arg("--dest-dir").arg(&book))?;
        scripts::move_to_files(&book)
    })?;
    Ok(book)
}

/// Lists the files below a directory, by their paths relative to it.
pub(crate) fn files(dir: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().is_dir() {
            found.extend(files(&entry.path())?.into_iter().map(|file| format!("{name}/{file}")));
        } else {
            found.push(name);
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Writes a file, and creates its parent directory.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let dir = path.parent().context("a file has a parent directory")?;
    let written = fs::create_dir_all(dir).and_then(|()| fs::write(path, content));
    written.with_context(|| format!("cannot write {}", path.display()))
}
