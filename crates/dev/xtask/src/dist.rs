//! `dist`: builds the Debian package of a node.
//!
//! The command copies the files into a directory tree and packs that with `dpkg-deb`. The installation scripts are in
//! `deploy/debian`.
//!
//! **Invariant**: the package does not need a newer C library than the machine that linked its programs.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use acp_dev_testkit::signing;
use anyhow::{Context as _, Result};
use clap::Args;

use crate::{
    command::{command, output, run, workspace},
    docs, out, packages,
    programs::{self, BACKUP_WORKER, Build, EVERYTHING},
};

/// Options of `dist`.
#[derive(Args, Debug)]
pub(crate) struct Dist {
    /// Packs the debug build in target/debug, because an optimised build takes long.
    #[arg(long)]
    debug: bool,
    /// Version of the package [default: that of the workspace]
    #[arg(long)]
    version: Option<String>,
    /// Directory with the keys that sign packages; they are created at the first run [default: ~/.config/acp/signing]
    #[arg(long, value_name = "DIR")]
    keys: Option<PathBuf>,
    /// Also adds the package to a signed apt repository in this directory, for any web server.
    #[arg(long, value_name = "DIR")]
    repository: Option<PathBuf>,
}

/// Programs and their installation directories.
const PROGRAMS: [(&str, &str); 4] = [
    ("acp", "usr/lib/acp/acp"),
    ("acp-shim", "usr/lib/acp/acp-shim"),
    (BACKUP_WORKER, "usr/lib/acp/acp-backup-worker"),
    ("acpctl", "usr/bin/acpctl"),
];

/// Files that are copied unchanged: path in the workspace, path on the host.
const FILES: [(&str, &str); 17] = [
    ("deploy/defaults", "usr/lib/acp/defaults"),
    ("deploy/host", "usr/lib/acp/host"),
    ("deploy/systemd/acp.service", "usr/lib/systemd/system/acp.service"),
    ("deploy/systemd/acp-defaults.service", "usr/lib/systemd/system/acp-defaults.service"),
    ("deploy/systemd/acp-links.service", "usr/lib/systemd/system/acp-links.service"),
    ("deploy/NetworkManager.conf.d/acp.conf", "usr/lib/NetworkManager/conf.d/acp.conf"),
    ("deploy/sysusers.d/acp.conf", "usr/lib/sysusers.d/acp.conf"),
    ("deploy/udev/59-acp.rules", "usr/lib/udev/rules.d/59-acp.rules"),
    ("deploy/tmpfiles.d/acp.conf", "usr/lib/tmpfiles.d/acp.conf"),
    ("deploy/resolved.conf.d/acp.conf", "usr/lib/systemd/resolved.conf.d/acp.conf"),
    ("deploy/needrestart.conf.d/acp.conf", "etc/needrestart/conf.d/acp.conf"),
    ("deploy/framework.toml", "etc/acp/framework.toml"),
    // For the package that `deploy/host` builds from the installed files.
    ("deploy/needrestart.conf.d/acp.conf", "usr/lib/acp/original/etc/needrestart/conf.d/acp.conf"),
    ("deploy/framework.toml", "usr/lib/acp/original/etc/acp/framework.toml"),
    ("config/framework.toml", "usr/share/doc/acp/framework.toml"),
    ("deploy/debian/copyright", "usr/share/doc/acp/copyright"),
    ("deploy/debian/conffiles", "DEBIAN/conffiles"),
];

/// Dependencies that a witness does not need.
const SERVER_PACKAGES: [&str; 3] = ["qemu-system-x86", "qemu-utils", "dnsmasq-base"];

/// Directory of the manual, which `webapi` serves by default.
const MANUAL: &str = "usr/share/doc/acp/html";

/// Maintainer scripts, which run when the package is installed or removed.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Completion directory of each shell.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/acpctl"),
    ("zsh", "usr/share/zsh/vendor-completions/_acpctl"),
    ("fish", "usr/share/fish/vendor_completions.d/acpctl.fish"),
];

/// Builds the programs and packs them.
pub(crate) fn dist(options: &Dist) -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let (programs, version) = if options.debug {
        Build::Debug.run()?;
        (Build::Debug.dir(), format!("{version}~debug"))
    } else {
        let mut build = programs::optimised("dist");
        build.args(EVERYTHING).args(programs::PROGRAMS.iter().flat_map(|program| ["--bin", program]));
        out::noisy_step("optimised programs", |_note| run(&mut build))?;
        (workspace().join("target/dist"), version.to_owned())
    };
    let own_keys = || Some(std::env::home_dir()?.join(".config/acp/signing"));
    let keys = options.keys.clone().or_else(own_keys).context("there is no home directory; use --keys")?;
    let (keys, version) = (std::path::absolute(keys)?, options.version.clone().unwrap_or(version));
    let book = docs::build(&programs)?;
    let package = out::step("package", |_note| pack(&programs, Some(book.as_path()), &version, &keys))?;
    out::line(format_args!("keep {}: upgrades accept only packages that are signed with its keys", keys.display()));
    let witness = pack_witness(&version)?;
    if let Some(repository) = &options.repository {
        out::step("repository", |_note| {
            [&witness, &package].iter().try_for_each(|one| publish(one, repository, &keys))
        })?;
    }
    out::line(format_args!("install it with: apt install {}", package.display()));
    out::line(format_args!("on a witness, add: {}", witness.display()));
    Ok(())
}

/// Adds a package to a flat apt repository, and signs its index. The public key is stored there as `acp.gpg`.
pub(crate) fn publish(package: &Path, repository: &Path, keys: &Path) -> Result<()> {
    packages::ensure(&["apt-utils", "gpg", "gpg-agent"])?;
    fs::create_dir_all(repository).with_context(|| format!("cannot make {}", repository.display()))?;
    fs::copy(package, repository.join(package.file_name().context("a package has a name")?))?;
    let script = "trap 'gpgconf --kill gpg-agent' EXIT
        gpg --list-secret-keys 'ACP packages' ||
            gpg --batch --passphrase '' --quick-generate-key 'ACP packages' ed25519 sign never
        gpg --export 'ACP packages' >acp.gpg
        apt-ftparchive packages . >Packages
        rm -f InRelease
        release=$(apt-ftparchive release .)
        echo \"$release\" | gpg --batch --clearsign --output InRelease";
    output(command("sh", &["-ec", script]).env("GNUPGHOME", keys).current_dir(repository)).map(drop)
}

/// Creates a package of this version with the programs in a directory, signed with the key in `keys`. Returns its path.
/// The packages of tests have no `book`, so that tests need no mdBook.
pub(crate) fn pack(programs: &Path, book: Option<&Path>, version: &str, keys: &Path) -> Result<PathBuf> {
    packages::ensure(&["openssl"])?;
    let key = keys.join("package.key");
    let dir = workspace().join("target/dist");
    let tree = dir.join("tree");
    if tree.exists() {
        fs::remove_dir_all(&tree).with_context(|| format!("cannot remove {}", tree.display()))?;
    }
    for (program, place) in PROGRAMS {
        let place = made(&tree, place)?;
        output(command("strip", &["-o"]).arg(place).arg(programs.join(program)))?;
    }
    output(Command::new(tree.join("usr/lib/acp/acp")).arg("link"))?;
    fs::copy(
        crate::recipe::build(programs::COMPOSE)?.join(programs::COMPOSE),
        tree.join("usr/lib/acp").join(programs::COMPOSE),
    )?;
    for (from, to) in FILES {
        fs::copy(workspace().join(from), made(&tree, to)?).with_context(|| format!("cannot copy {from}"))?;
    }
    if let Some(book) = book {
        output(command("cp", &["--recursive"]).arg(book).arg(made(&tree, MANUAL)?))?;
    }
    fs::write(made(&tree, "usr/lib/acp/package-keys")?, signing::public_key(&key)? + "\n")?;
    secure_boot_variables(&made(&tree, "usr/share/acp/secure-boot.fd")?)?;
    for script in SCRIPTS {
        fs::copy(workspace().join("deploy/debian").join(script), tree.join("DEBIAN").join(script))?;
    }
    let acpctl = tree.join("usr/bin/acpctl");
    for (shell, place) in COMPLETIONS {
        let script = output(Command::new(&acpctl).args(["completion", shell]))?;
        fs::write(made(&tree, place)?, script)?;
    }
    let manual = made(&tree, "usr/share/man/man1/acpctl.1")?;
    let manual = manual.parent().context("a manual page has a parent directory")?;
    output(Command::new(&acpctl).arg("manual").arg(manual))?;
    fs::write(tree.join("DEBIAN/control"), control(&tree, version)?)?;
    let package = dir.join(format!("acp_{version}_amd64.deb"));
    output(command("dpkg-deb", &["--root-owner-group", "-Zzstd", "--build"]).arg(&tree).arg(&package))?;
    signing::sign(&package, &key)?;
    fs::remove_dir_all(&tree)?;
    Ok(package)
}

/// Writes Debian's UEFI variables for Secure Boot, and adds Microsoft's certificates of 2023. Newer installers are signed
/// with those.
fn secure_boot_variables(file: &Path) -> Result<()> {
    packages::ensure(&["ovmf", "python3", "python3-venv"])?;
    let script = r#"[ -x "$1/bin/virt-fw-vars" ] || { python3 -m venv --clear "$1"; "$1/bin/pip" install --quiet virt-firmware==26.10; }
        cd "$1"/lib/python*/site-packages/virt/firmware/certs/microsoft.com
        owner=77fa9abd-0359-4d32-bd60-28f4e78f784b
        "$1/bin/virt-fw-vars" --input /usr/share/OVMF/OVMF_VARS_4M.ms.fd --output "$2" --add-kek $owner ms-kek-2023.pem \
            --add-db $owner windows-2023.pem --add-db $owner ms-uefi-2023.pem --add-db $owner ms-uefi-rom-2023.pem"#;
    output(command("sh", &["-ec", script, "sh"]).arg(workspace().join("target/firmware-venv")).arg(file)).map(drop)
}

/// Returns a path in the tree and creates its parent directory.
fn made(tree: &Path, path: &str) -> Result<PathBuf> {
    let path = tree.join(path);
    let dir = path.parent().context("a file has a parent directory")?;
    fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    Ok(path)
}

/// Returns the package's control file.
fn control(tree: &Path, version: &str) -> Result<String> {
    let size = output(command("du", &["--summarize", "--apparent-size", "--block-size=1024"]).arg(tree))?;
    let size = size.split_whitespace().next().context("du prints a size")?;
    let libc = output(&mut command("dpkg-query", &["--show", "--showformat=${Version}", "libc6"]))?;
    let libc = libc.split('-').next().unwrap_or_default();
    let text = fs::read_to_string(workspace().join("deploy/debian/control"))?;
    // So servers and witnesses get the same file in an upgrade.
    let or_witness = |package: &&str| match SERVER_PACKAGES.contains(package) {
        true => format!("{package} | acp-witness"),
        false => (*package).to_owned(),
    };
    let node = packages::NODE.iter().map(or_witness).collect::<Vec<_>>().join(", ");
    let known = [("{version}", version), ("{size}", size), ("{libc}", libc), ("{node}", &node)];
    Ok(known.into_iter().fold(text, |text, (word, value)| text.replace(word, value)))
}

/// Creates the package `acp-witness`. Its only file tells the node that the host is no server.
fn pack_witness(version: &str) -> Result<PathBuf> {
    let dir = workspace().join("target/dist");
    let (tree, package) = (dir.join("witness"), dir.join(format!("acp-witness_{version}_all.deb")));
    let control = fs::read_to_string(workspace().join("deploy/debian/control-witness"))?;
    fs::write(made(&tree, "DEBIAN/control")?, control.replace("{version}", version))?;
    fs::write(made(&tree, "usr/lib/acp/witness")?, "")?;
    output(command("dpkg-deb", &["--root-owner-group", "--build"]).arg(&tree).arg(&package))?;
    fs::remove_dir_all(&tree)?;
    Ok(package)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Prepares a temporary root directory. Replaces the programs that the package scripts call with dummies, which
    /// fail if `FAIL` names them.
    const STAGE: &str = r#"root=$(mktemp -d)
        trap 'rm -r "$root"' EXIT
        mkdir -p "$root/bin" "$root/run/systemd/system"
        for program in systemctl systemd-sysusers systemd-tmpfiles deb-systemd-helper deb-systemd-invoke acpctl; do
            printf '#!/bin/sh\ncase " $FAIL " in *" ${0##*/} "*) exit 1 ;; esac\n' >"$root/bin/$program"
            chmod +x "$root/bin/$program"
        done
        export DPKG_ROOT="$root" PATH="$root/bin:$PATH"
        script() { sh "deploy/debian/$@" 2>&1; }
        "#;

    fn staged(script: &str) -> String {
        let script = format!("{STAGE}{script}");
        output(command("sh", &["-ec", &script]).current_dir(workspace())).unwrap_or_else(|error| panic!("{error:#}"))
    }

    #[test]
    fn the_package_names_its_feature_level_and_carries_its_original_configuration() {
        let read = |path: &str| fs::read_to_string(workspace().join(path)).expect("it exists");
        let levels = read("deploy/debian/control");
        let newest =
            levels.lines().find_map(|line| line.strip_prefix("Acp-Levels: ")?.split('-').nth(1)).expect("a field");
        assert!(read("crates/wire/model/src/entry.rs").contains(&format!("const FEATURE_LEVEL: u32 = {newest};")));
        for file in read("deploy/debian/conffiles").lines() {
            assert!(FILES.iter().any(|(_from, to)| *to == format!("usr/lib/acp/original{file}")), "{file}");
        }
    }

    #[test]
    fn package_configuration_succeeds_when_the_node_fails_to_start() {
        let said = staged("FAIL=acpctl script postinst configure");
        assert!(said.contains("acpctl service restart --outdated goes on"), "{said}");
        let said = staged("FAIL='systemctl systemd-tmpfiles deb-systemd-invoke' script postinst configure");
        assert!(said.contains("systemctl status acp says why"), "{said}");
    }

    #[test]
    fn purge_keeps_only_the_data_of_systems() {
        let purge = "mkdir -p $(dirname $root/$file $root/var/lib/acp/hub/x)
            touch $root/$file $root/var/lib/acp/hub/authority.key
            script postrm purge
            cd $root && find var -type f";
        for kept in [
            "storage/pools/7/volumes/web.qcow2",
            "storage/pools/7/shares/8/letter",
            "storage/pools/7/mirrors/8.data",
            "containers/9/written/a",
        ] {
            let left = staged(&format!("file=var/lib/acp/{kept}\n{purge}"));
            assert!(
                left.ends_with(&format!("users acp-*, whose files may lie there.\nvar/lib/acp/{kept}\n")),
                "{left}"
            );
        }
        let left = staged(&format!("file=var/lib/acp/storage/pools/7/images/8.qcow2\n{purge}"));
        assert!(left.ends_with("may lie there.\n"), "{left}");
    }

    #[test]
    fn needrestart_leaves_the_node_alone() {
        let ask = "our %nrconf; eval do { local (@ARGV, $/) = 'deploy/needrestart.conf.d/acp.conf'; <> }; die $@ if $@; \
                   print map { 'acp.service' =~ /$_/ ? $nrconf{override_rc}{$_} : 'other' } keys %{$nrconf{override_rc}};";
        assert_eq!(output(command("perl", &["-e", ask]).current_dir(workspace())).expect("perl reads it"), "0");
    }
}
