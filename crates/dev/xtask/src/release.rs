//! `release`: makes all files of a release in one directory, which any web server can serve. It publishes nothing.
//!
//! **Invariants**: the directory is replaced in one step, when everything is complete. It never contains a private key.

pub(crate) mod installer;
pub(crate) mod package;
mod sbom;
mod tools;

use std::{
    fs,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use acp_dev_testkit::signing;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::{
    command::{command, lock, output, workspace},
    docs, image, out, packages,
    programs::Build,
    test::{self, RECORD},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

const CHECKSUMS: &str = "SHA256SUMS";

/// Entries of a release, besides those that begin with `acp`. A directory with any other is never replaced.
const ENTRIES: [&str; 7] = [CHECKSUMS, "SHA256SUMS.asc", "CHANGELOG.md", "apt", "docs", "sbom.cdx.json", "tools"];

/// Options of `release`.
#[derive(Args, Debug)]
pub(crate) struct Release {
    /// Directory of the release. An earlier one is replaced, and its packages stay in `apt/` [default: target/dist/release]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Directory with the keys that sign the release [default: ~/.config/acp/signing]
    #[arg(long, value_name = "DIR")]
    keys: Option<PathBuf>,
    /// Creates the keys if they are missing. Nodes accept upgrades only with the keys of their installed package.
    #[arg(long)]
    new_keys: bool,
    /// Packs the checkout as it is, for your own hosts: without other platforms, the installer image, a tag, a changelog entry or recorded tests.
    #[arg(long)]
    host_only: bool,
    /// Like --host-only, with the debug build, because an optimised build takes long.
    #[arg(long)]
    debug: bool,
    /// Makes a complete release of the checkout as it is, to test it: without a tag, a changelog entry or recorded tests.
    #[arg(long, conflicts_with_all = ["host_only", "debug"])]
    no_tag: bool,
    /// Version of the package, with --host-only, --debug or --no-tag [default: that of the workspace]
    #[arg(long)]
    version: Option<String>,
}

/// Builds everything, and packs it.
pub(crate) fn release(options: &Release) -> Result<()> {
    let is_complete = !options.host_only && !options.debug;
    let is_tagged = is_complete && !options.no_tag;
    ensure!(
        !is_tagged || options.version.is_none(),
        "--version needs --host-only: a release has the workspace's version"
    );
    let _lock = lock("release")?;
    let own_keys = || Some(std::env::home_dir()?.join(".config/acp/signing"));
    let keys = options.keys.clone().or_else(own_keys).context("there is no home directory; use --keys")?;
    let keys = std::path::absolute(keys)?;
    let out = std::path::absolute(options.out.clone().unwrap_or_else(|| workspace().join("target/dist/release")))?;
    ensure!(!keys.starts_with(&out), "the keys must not be in {}, which gets published", out.display());
    check_replaceable(&out)?;
    let commit = is_tagged.then(|| git(&workspace(), &["rev-parse", "HEAD"])).transpose()?;
    if is_tagged {
        check_checkout(&workspace(), VERSION)?;
        test::check_budgets()?;
        test::check_all_have_run()?;
    }
    if !options.debug && options.version.is_none() {
        check_unreleased(&workspace(), VERSION)?;
    }
    if is_complete {
        installer::check_user()?;
    }
    check_keys(&keys, options.new_keys)?;

    image::step()?;
    let build = Build::of(!options.debug);
    build.run()?;
    let tools = if is_complete { tools::build_portable()? } else { tools::build_for_host(build)? };
    // For dpkg, a tilde makes a release candidate older than its release.
    let own_version = VERSION.replace('-', "~") + if options.debug { "~debug" } else { "" };
    let version = options.version.clone().unwrap_or(own_version);
    let new = out.with_added_extension("new");
    ensure!(!new.exists() || new.join("apt").exists(), "{} is in the way: move it", new.display());
    remove(&new)?;
    fs::create_dir_all(new.join("apt")).with_context(|| format!("cannot make {}", new.display()))?;
    let made = fill(&new, &out, &build.dir(), &tools, &version, &keys)
        .and_then(|()| match is_complete {
            true => installer::write(
                &new.join(format!("acp_{version}_amd64.deb")),
                &new.join(format!("acp_{version}_amd64.iso")),
                is_tagged,
            ),
            false => Ok(()),
        })
        .and_then(|()| sign_checksums(&new, &keys))
        .and_then(|()| replace(&out, &new));
    remove(&new).and(made)?;
    if let Some(commit) = commit {
        let (message, tag) = (format!("ACP {VERSION}"), format!("v{VERSION}"));
        git(&workspace(), &["tag", "--annotate", "--message", &message, &tag, commit.trim()])?;
    }
    out::line(format_args!("keep {}: upgrades accept only packages that are signed with its keys", keys.display()));
    out::line(format_args!("install it with: apt install {}/acp_{version}_amd64.deb", out.display()));
    out::line(format_args!("on a witness, add: {}/acp-witness_{version}_all.deb", out.display()));
    Ok(())
}

/// Fails unless a directory is missing, empty, or contains a release and nothing else.
fn check_replaceable(out: &Path) -> Result<()> {
    if !out.exists() {
        return Ok(());
    }
    let entries = fs::read_dir(out).with_context(|| format!("cannot read {}", out.display()))?;
    let names: Vec<String> = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into()).collect();
    let is_own = |name: &String| {
        ENTRIES.contains(&name.as_str()) || name.starts_with("acp_") || name.starts_with("acp-witness_")
    };
    ensure!(
        names.is_empty() || out.join("apt/InRelease").exists() && names.iter().all(is_own),
        "{} contains other files than a release, and would be replaced: choose another directory",
        out.display()
    );
    Ok(())
}

/// Copies the packages of an earlier repository. Fails unless these keys have signed them, because they get signed again.
fn copy_earlier_packages(earlier: &Path, repository: &Path, keys: &Path) -> Result<()> {
    let script = r#"release=$(gpg --batch --quiet --decrypt InRelease)
        packages=$(cat Packages; echo .)
        echo "$release" | grep --quiet "^ $(printf %s "${packages%.}" | sha256sum | cut -c -64) "
        sums=$(echo "$packages" | awk '$1 == "Filename:" { file = $2 } $1 == "SHA256:" { print $2 "  " file }')
        cp $(echo "$sums" | cut -c 67-) "$0"
        cd "$0" && echo "$sums" | sha256sum --check --quiet >&2"#;
    output(with_gpg(keys, script).arg(repository).current_dir(earlier)).map(drop).with_context(|| {
        format!("{} was changed, or has other keys: restore it, or choose another directory", earlier.display())
    })
}

/// Writes all files into `new`. `earlier` may contain the previous release.
fn fill(new: &Path, earlier: &Path, programs: &Path, tools: &Path, version: &str, keys: &Path) -> Result<()> {
    let copy = |from: &Path, to: &str| output(command("cp", &["--recursive"]).arg(from).arg(new.join(to)));
    if earlier.join("apt").exists() {
        copy_earlier_packages(&earlier.join("apt"), &new.join("apt"), keys)?;
    }
    copy(&docs::build(programs)?, "docs")?;
    copy(&workspace().join("CHANGELOG.md"), "CHANGELOG.md")?;
    out::step("tools", |_note| tools::pack(tools, &new.join("tools")))?;
    out::step("list of components", |_note| sbom::write(&new.join("sbom.cdx.json"), &new.join("tools/licenses.txt")))?;
    let made = out::step("packages", |_note| {
        Ok([package::pack(programs, Some(new), version, keys)?, package::pack_witness(version)?])
    })?;
    out::step("signed repository", |_note| {
        for file in &made {
            copy(file, ".")?;
            copy(file, "apt")?;
            fs::remove_file(file)?;
        }
        sign_repository(&new.join("apt"), keys)
    })
}

fn sign_checksums(new: &Path, keys: &Path) -> Result<()> {
    let script = r#"sums=$(find . -type f -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum)
        echo "$sums" >"$0"
        gpg --batch --armor --detach-sign "$0""#;
    output(with_gpg(keys, script).arg(CHECKSUMS).current_dir(new)).map(drop)
}

/// Indexes and signs the packages in a directory, as a flat apt repository. The public key is stored there as `acp.gpg`.
fn sign_repository(repository: &Path, keys: &Path) -> Result<()> {
    packages::ensure(&["apt-utils"])?;
    let script = r#"gpg --export 'ACP packages' >acp.gpg
        apt-ftparchive packages . >Packages
        release=$(apt-ftparchive release .)
        echo "$release" | gpg --batch --clearsign --output InRelease"#;
    output(with_gpg(keys, script).current_dir(repository)).map(drop)
}

/// Returns a shell with this script, whose `gpg` has only these keys.
fn with_gpg(keys: &Path, script: &str) -> Command {
    let mut shell = command("sh", &["-ec", &format!("trap 'gpgconf --kill gpg-agent' EXIT\n{script}")]);
    shell.env("GNUPGHOME", keys);
    shell
}

/// Fails unless the directory has the key for nodes and that for apt. With `creates`, makes the missing ones.
pub(crate) fn check_keys(keys: &Path, creates: bool) -> Result<()> {
    packages::ensure(&["openssl", "gpg", "gpg-agent"])?;
    let has_apt_key = || output(&mut with_gpg(keys, "gpg --list-secret-keys 'ACP packages'")).is_ok();
    let own = keys.join(package::KEY);
    ensure!(
        creates || own.exists() && has_apt_key(),
        "{} lacks the signing keys: give the directory of the earlier releases with --keys; for the first one, add --new-keys",
        keys.display()
    );
    fs::DirBuilder::new().recursive(true).mode(0o700).create(keys)?;
    signing::public_key(&own)?;
    if !has_apt_key() {
        output(&mut with_gpg(
            keys,
            "gpg --batch --passphrase '' --quick-generate-key 'ACP packages' ed25519 sign never",
        ))?;
    }
    Ok(())
}

fn has_tag(checkout: &Path, version: &str) -> bool {
    git(checkout, &["rev-parse", "--verify", "--quiet", &format!("refs/tags/v{version}")]).is_ok()
}

/// Fails if other sources were released with this version. Hosts and lock files would confuse the two.
fn check_unreleased(checkout: &Path, version: &str) -> Result<()> {
    ensure!(
        !has_tag(checkout, version) || git(checkout, &["diff", "--quiet", &format!("v{version}"), "--"]).is_ok(),
        "version {version} was released with other sources: raise it in Cargo.toml, or add --version"
    );
    Ok(())
}

/// Fails unless a checkout may be released with this version.
fn check_checkout(checkout: &Path, version: &str) -> Result<()> {
    let advice = "to pack it for your own hosts, add --host-only";
    ensure!(git(checkout, &["status", "--porcelain"])?.is_empty(), "the checkout has changes: commit them; {advice}");
    ensure!(!has_tag(checkout, version), "version {version} is released already: raise it in Cargo.toml; {advice}");
    let changelog = fs::read_to_string(checkout.join("CHANGELOG.md"))?;
    let has_entry = changelog.lines().any(|line| line.split(' ').take(2).eq(["##", version]));
    ensure!(has_entry, "CHANGELOG.md has no heading \"## {version}\": describe the changes; {advice}");
    let record = fs::read_to_string(checkout.join(RECORD))?;
    let rows: Vec<Vec<&str>> = record.lines().skip(1).map(|line| line.split('\t').collect()).collect();
    let advice = format!("run `cargo xtask test` with --all and --long, and commit {RECORD}; {advice}");
    let failed = rows.iter().filter(|row| row.get(4) == Some(&"fail"));
    let failed: Vec<&str> = failed.map(|row| row[0]).collect();
    ensure!(failed.is_empty(), "these tests have failed in their last run: {}; {advice}", failed.join(", "));
    let tested =
        rows.iter().max_by_key(|row| row.get(2).copied()).and_then(|row| row.get(1)).context("no test is recorded")?;
    let results = test::RESULT_FILES;
    let changed = git(checkout, &["diff", "--name-only", tested, "HEAD", "--"]);
    let is_same = changed.is_ok_and(|files| files.lines().all(|file| results.contains(&file)));
    ensure!(is_same, "the last recorded test ran on {tested}, which differs from this commit: {advice}");
    Ok(())
}

fn git(checkout: &Path, arguments: &[&str]) -> Result<String> {
    output(command("git", arguments).current_dir(checkout))
}

/// Returns a command that gives its files the time of the last commit, so that packing twice gives the same bytes.
fn reproducible(program: &str, arguments: &[&str]) -> Command {
    let time = git(&workspace(), &["log", "-1", "--format=%ct"]).unwrap_or_else(|_no_git| "1767225600".to_owned());
    let mut command = command(program, arguments);
    command.env("SOURCE_DATE_EPOCH", time.trim()).env("TZ", "UTC").env("LC_ALL", "C.UTF-8");
    command
}

/// Moves `new` to `out`. An earlier directory is at `new` afterwards.
fn replace(out: &Path, new: &Path) -> Result<()> {
    let flags = if out.exists() { RenameFlags::EXCHANGE } else { RenameFlags::empty() };
    renameat_with(CWD, new, CWD, out, flags).with_context(|| format!("cannot replace {}", out.display()))
}

fn remove(directory: &Path) -> Result<()> {
    let removed = if directory.exists() { fs::remove_dir_all(directory) } else { Ok(()) };
    removed.with_context(|| format!("cannot remove {}", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_other_files_is_not_replaced() {
        let out = tempfile::tempdir().expect("a directory");
        for (script, is_replaced) in [
            ("true", true),
            ("touch SHA256SUMS", false),
            ("mkdir apt; touch apt/InRelease acp_1_amd64.deb", true),
            ("touch notes.txt", false),
        ] {
            output(command("sh", &["-ec", script]).current_dir(&out)).expect("it runs");
            assert_eq!(check_replaceable(out.path()).is_ok(), is_replaced, "{script}");
        }
    }

    #[test]
    fn only_a_clean_tested_and_described_commit_is_released() {
        let checkout = tempfile::tempdir().expect("a directory");
        let after = |script: &str| {
            let functions = r#"commit() { git add --all; git -c user.name=a -c user.email=a@b.c commit --quiet --message a; }
                record() { printf 'name\n%s\t%s\t2027\t1\t%s\n' "${2:-a}" $(git rev-parse --short HEAD) $1 >tests/results.tsv; commit; }"#;
            output(command("sh", &["-ec", &format!("{functions}\n{script}")]).current_dir(&checkout)).expect("it runs");
            check_checkout(checkout.path(), "1.0.0").map_or_else(|error| error.to_string(), |()| "accepted".to_owned())
        };
        for (script, expected) in [
            ("git init --quiet; mkdir tests; echo '## 1.0.0-rc.1' >CHANGELOG.md", "has changes"),
            ("commit", "no heading"),
            ("echo '## 1.0.0 (2027-01-05)' >CHANGELOG.md; commit; record fail", "have failed in their last run: a;"),
            ("record fail 'bench disk'", "have failed in their last run: bench disk;"),
            ("record pass", "accepted"),
            ("touch code; commit", "differs from this commit"),
            ("record pass; git tag v1.0.0", "released already"),
        ] {
            let result = after(script);
            assert!(result.contains(expected), "{script}: {result}");
        }
        assert!(check_unreleased(checkout.path(), "1.0.0").is_ok());
        after("echo changed >code");
        assert!(check_unreleased(checkout.path(), "1.0.0").is_err());
    }
}
