//! Packs the Debian packages of a node and of a witness.
//!
//! The module copies the files into a directory tree and packs that with `dpkg-deb`. The installation scripts are in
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

use super::{remove, reproducible};
use crate::{
    command::{command, output, workspace},
    image, packages,
    programs::{self, BACKUP_WORKER},
};

/// File with the key for nodes, in the directory of the keys.
pub(super) const KEY: &str = "package.key";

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
    ("deploy/debian/lintian-overrides", "usr/share/lintian/overrides/acp"),
    ("deploy/debian/conffiles", "DEBIAN/conffiles"),
];

/// Dependencies that a witness does not need.
const SERVER_PACKAGES: [&str; 3] = ["qemu-system-x86", "qemu-utils", "dnsmasq-base"];

/// Files that are copied from the release: path there, path on the host. `webapi` serves the two directories.
const RELEASE_FILES: [(&str, &str); 3] = [
    ("docs", "usr/share/doc/acp/html"),
    ("tools", "usr/lib/acp/tools"),
    ("sbom.cdx.json", "usr/share/doc/acp/sbom.cdx.json"),
];

/// Maintainer scripts, which run when the package is installed or removed.
const SCRIPTS: [&str; 4] = ["preinst", "postinst", "prerm", "postrm"];

/// Completion directory of each shell.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/acpctl"),
    ("zsh", "usr/share/zsh/vendor-completions/_acpctl"),
    ("fish", "usr/share/fish/vendor_completions.d/acpctl.fish"),
];

/// Creates a package of this version with the programs in a directory, signed with the key in `keys`. Returns its path.
/// `release` contains the manual, the tools and the list of components. The packages of tests lack those.
pub(crate) fn pack(programs: &Path, release: Option<&Path>, version: &str, keys: &Path) -> Result<PathBuf> {
    let key = keys.join(KEY);
    let dir = workspace().join("target/dist");
    let tree = dir.join("tree");
    remove(&tree)?;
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
    image::install(&tree.join("usr/lib/acp"))?;
    if let Some(release) = release {
        for (from, to) in RELEASE_FILES {
            output(command("cp", &["--recursive"]).arg(release.join(from)).arg(made(&tree, to)?))?;
        }
        let client = tree.join("usr/lib/acp/tools/acpctl/linux_amd64/acpctl");
        fs::rename(&client, tree.join("usr/bin/acpctl"))
            .and_then(|()| std::os::unix::fs::symlink("../../../../../bin/acpctl", &client))?;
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
    output(command("gzip", &["-9", "--no-name", "--recursive"]).arg(manual))?;
    describe(&tree, "acp", version)?;
    fs::copy(workspace().join("CHANGELOG.md"), tree.join("usr/share/doc/acp/CHANGELOG.md"))?;
    fs::write(tree.join("DEBIAN/control"), control(&tree, version)?)?;
    let package = dir.join(format!("acp_{version}_amd64.deb"));
    output(reproducible("dpkg-deb", &["--root-owner-group", "-Zxz", "-z2", "--build"]).arg(&tree).arg(&package))?;
    signing::sign(&package, &key)?;
    fs::remove_dir_all(&tree)?;
    Ok(package)
}

/// Adds the licence, and the changelog in the format that Debian requires.
fn describe(tree: &Path, package: &str, version: &str) -> Result<()> {
    let directory = format!("usr/share/doc/{package}");
    fs::copy(workspace().join("deploy/debian/copyright"), made(tree, &format!("{directory}/copyright"))?)?;
    let script = r#"printf '%s (%s) stable; urgency=medium\n\n  * See /usr/share/doc/acp/CHANGELOG.md.\n\n -- %s  %s\n' "$0" "$1" \
        "$(sed -n 's/^Maintainer: //p' "$2")" "$(date --rfc-email --date @$SOURCE_DATE_EPOCH)" | gzip -9 --no-name >changelog.gz"#;
    let mut shell = reproducible("sh", &["-ec", script, package, version]);
    output(shell.arg(workspace().join("deploy/debian/control")).current_dir(tree.join(directory))).map(drop)
}

/// Writes Debian's UEFI variables for Secure Boot, and adds Microsoft's certificates of 2023. Newer installers are signed
/// with those.
fn secure_boot_variables(file: &Path) -> Result<()> {
    packages::ensure(&["ovmf", "python3", "python3-venv"])?;
    let script = r#"[ -x "$1/bin/virt-fw-vars" ] || { python3 -m venv --clear "$1"; "$1/bin/pip" install --quiet virt-firmware==26.12.1; }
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
    let text = fs::read_to_string(workspace().join("deploy/debian/control"))?.replace(",\n ", ", ");
    // So servers and witnesses get the same file in an upgrade.
    let or_witness = |package: &&str| match SERVER_PACKAGES.contains(package) {
        true => format!("{package} | acp-witness"),
        false => (*package).to_owned(),
    };
    let is_optional = |package: &&&str| **package != "util-linux";
    let node = packages::NODE.iter().filter(is_optional).map(or_witness).collect::<Vec<_>>().join(", ");
    let known = [("{version}", version), ("{size}", size), ("{libc}", libc), ("{node}", &node)];
    Ok(known.into_iter().fold(text, |text, (word, value)| text.replace(word, value)))
}

/// Creates the package `acp-witness`. Its only file tells the node that the host is no server.
pub(super) fn pack_witness(version: &str) -> Result<PathBuf> {
    let dir = workspace().join("target/dist");
    let (tree, package) = (dir.join("witness"), dir.join(format!("acp-witness_{version}_all.deb")));
    let control = fs::read_to_string(workspace().join("deploy/debian/control-witness"))?;
    fs::write(made(&tree, "DEBIAN/control")?, control.replace("{version}", version))?;
    fs::write(made(&tree, "usr/lib/acp/witness")?, "")?;
    describe(&tree, "acp-witness", version)?;
    output(reproducible("dpkg-deb", &["--root-owner-group", "--build"]).arg(&tree).arg(&package))?;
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
        assert_eq!(newest, acp_wire_model::entry::FEATURE_LEVEL.to_string());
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
    fn a_running_node_of_format_1_is_not_upgraded() {
        let upgrade = |field: &str, before: &str| {
            staged(&format!(
                "state=$root/var/lib/acp; mkdir -p $state/framework; echo '{{\"{field}\":[]}}' >$state/framework/node.json
                {before}
                script preinst upgrade 0.1 || echo refused"
            ))
        };
        let said = upgrade("withheld", "");
        assert!(said.contains("systemctl stop acp") && said.ends_with("refused\n"), "{said}");
        assert_eq!(upgrade("withheld", "export FAIL=systemctl"), "", "the node is stopped");
        assert_eq!(upgrade("withheld", "echo 3 >$state/format"), "");
        assert_eq!(upgrade("disabled_units", ""), "");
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
