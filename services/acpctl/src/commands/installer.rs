//! `acpctl installer`: copies the installer image, and adds the answers with `xorriso`. It needs no node.
//!
//! Each answer is a file in `/answers`, with one value in each line. `deploy/installer/config/check` reads them.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _},
    net::IpAddr,
    path::Path,
    process::Command,
};

use acp_base::Failure;

use crate::{args::InstallerArgs, text_file};

/// Label of the installer image, and its position in an ISO 9660 file system.
const LABEL: &[u8; 13] = b"ACP_INSTALLER";
const LABEL_OFFSET: u64 = 0x8028;

/// Length of the last part of a join code.
const SECRET_DIGITS: usize = 64;

/// Writes the new image, which only its owner can read. Returns a sentence that says what it does.
pub(crate) fn write(args: &InstallerArgs) -> Result<String, Failure> {
    let (answers, new) = (answers(args)?, args.new_image.display());
    check_label(&args.image)?;
    if args.new_image.symlink_metadata().is_ok() {
        return Err(Failure::precondition(format!("{new} exists: remove it, or choose another name")));
    }
    let unwritten = |error: io::Error| Failure::precondition(format!("cannot write {new}: {error}"));
    let path = std::path::absolute(&args.new_image).map_err(unwritten)?;
    let image = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path)).map_err(unwritten)?;
    // The token is in a directory that only this user can enter.
    let directory = tempfile::tempdir().map_err(unwritten)?;
    for (name, text) in answers {
        let mut file = tempfile::NamedTempFile::new_in(&directory).map_err(unwritten)?;
        io::Write::write_all(&mut file, text.as_bytes()).map_err(unwritten)?;
        file.persist(directory.path().join(name)).map_err(|error| unwritten(error.error))?;
    }
    let mut xorriso = Command::new("xorriso");
    xorriso
        .args(["-report_about", "SORRY", "-joliet", "on", "-indev"])
        .arg(&args.image)
        .arg("-outdev")
        .arg(image.path());
    xorriso.arg("-update_r").arg(directory.path()).args(["/answers", "-boot_image", "any", "replay"]);
    let output = xorriso
        .output()
        .map_err(|error| Failure::precondition(format!("cannot run xorriso: {error}; install the package xorriso")))?;
    if !output.status.success() {
        return Err(unwritten(io::Error::other(String::from_utf8_lossy(&output.stderr).trim())));
    }
    image.persist_noclobber(&path).map_err(|error| unwritten(error.error))?;
    let disks = if args.disks.is_empty() { "its only disk".to_owned() } else { args.disks.join(" and ") };
    let loss = if args.wipe { "and erases all data there" } else { "unless it finds data there" };
    Ok(format!("A machine that boots from {new} installs {} on {disks} without asking, {loss}.", args.hostname))
}

/// Checks the answers, and returns the files for them.
fn answers(args: &InstallerArgs) -> Result<Vec<(&'static str, String)>, Failure> {
    if args.disks.len() > 2 || args.disks.len() == 2 && args.disks[0] == args.disks[1] {
        return Err(Failure::invalid("give one disk, or two different ones for RAID 1"));
    }
    if args.wipe && !args.disks.iter().all(|disk| disk.starts_with("serial=") || disk.starts_with("wwn=")) {
        return Err(Failure::invalid(
            "--wipe needs disks with serial= or wwn=: a name or a model can match the wrong disk",
        ));
    }
    if let Some(server) = args.dns.iter().find(|server| server.is_unspecified() || server.is_multicast()) {
        return Err(Failure::invalid(format!("{server} is not the address of a DNS server")));
    }
    if let Some(((address, length), gateway)) = args.address.zip(args.gateway)
        && !is_neighbour(address, length, gateway)
    {
        return Err(Failure::invalid(format!("the gateway {gateway} is not another host in {address}/{length}")));
    }
    let keys = args.keys.iter().map(|file| public_keys(file)).collect::<Result<Vec<_>, _>>()?.concat();
    // The host remembers the ID, so that this image installs only once.
    let id = format!("{:016x}", getrandom::u64().map_err(|error| Failure::unavailable(error.to_string()))?);
    let all = [
        ("grub.cfg", vec![format!("set id={id}")]),
        ("id", vec![id]),
        ("hostname", vec![args.hostname.clone()]),
        ("keys", keys),
        ("disks", args.disks.clone()),
        ("wipe", args.wipe.then(|| "erase".to_owned()).into_iter().collect()),
        ("address", args.address.iter().map(|(ip, length)| format!("{ip}/{length}")).collect()),
        ("gateway", args.gateway.iter().map(ToString::to_string).collect()),
        ("dns", args.dns.iter().map(ToString::to_string).collect()),
        ("card", args.card.iter().cloned().collect()),
        ("join", args.join.as_deref().map(token).transpose()?.into_iter().collect()),
    ];
    Ok(all
        .into_iter()
        .filter(|(_name, lines)| !lines.is_empty())
        .map(|(name, lines)| (name, lines.join("\n") + "\n"))
        .collect())
}

fn is_neighbour(address: IpAddr, length: u8, other: IpAddr) -> bool {
    let common_bits = match (address, other) {
        // The first and the last address of a subnet belong to no host.
        (IpAddr::V4(_), IpAddr::V4(other))
            if length < 31 && [0, !0 << length].contains(&(other.to_bits() << length)) =>
        {
            0
        }
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(_), IpAddr::V6(other)) if other.is_unicast_link_local() => return true,
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => 0,
    };
    address != other && common_bits >= u32::from(length)
}

/// Returns the lines of a file, without empty ones and comments.
fn lines(file: &Path) -> Result<Vec<String>, Failure> {
    let text =
        text_file::read(file).map_err(|error| Failure::invalid(format!("cannot read {}: {error}", file.display())))?;
    Ok(text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect())
}

fn public_keys(file: &Path) -> Result<Vec<String>, Failure> {
    text_file::public_keys(file).map_err(|error| Failure::invalid(format!("cannot use {}: {error}", file.display())))
}

fn token(file: &Path) -> Result<String, Failure> {
    let is_whole = |line: &String| line.rsplit('.').next().is_some_and(|secret| secret.len() == SECRET_DIGITS);
    let line = lines(file)?.into_iter().next().filter(|line| line.starts_with("acpj/") && is_whole(line));
    let token = line.and_then(|line| crate::secret::checked(&line).ok());
    token.ok_or_else(|| {
        Failure::invalid(format!(
            "{} does not begin with a whole join code from `acpctl node token create`",
            file.display()
        ))
    })
}

fn check_label(image: &Path) -> Result<(), Failure> {
    let mut label = [0; LABEL.len()];
    let mut file =
        File::open(image).map_err(|error| Failure::invalid(format!("cannot read {}: {error}", image.display())))?;
    let read = file.seek(io::SeekFrom::Start(LABEL_OFFSET)).and_then(|_offset| file.read_exact(&mut label));
    let is_installer = read.is_ok() && label == *LABEL;
    is_installer
        .then_some(())
        .ok_or_else(|| Failure::invalid(format!("{} is not ACP's installer image", image.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_is_another_host_of_the_subnet() {
        for (address, length, gateway, is_valid) in [
            ("192.0.2.5", 24, "192.0.2.1", true),
            ("192.0.2.5", 25, "192.0.2.129", false),
            ("192.0.2.5", 24, "192.0.2.5", false),
            ("192.0.2.5", 24, "192.0.2.255", false),
            ("192.0.2.5", 24, "fe80::1", false),
            ("2001:db8::5", 64, "fe80::1", true),
            ("2001:db8::5", 64, "2001:db8:0:1::1", false),
        ] {
            let [address, gateway] = [address, gateway].map(|text| text.parse().expect("an address"));
            assert_eq!(is_neighbour(address, length, gateway), is_valid, "{gateway} for {address}/{length}");
        }
    }

    #[test]
    fn only_public_keys_get_into_an_image() {
        let (file, key) = (
            tempfile::NamedTempFile::new().expect("a file"),
            format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{}", "A".repeat(43)),
        );
        let read = |text: &str| std::fs::write(&file, text).map(|()| public_keys(file.path()).ok()).expect("written");
        assert_eq!(read(&format!("# Anna\r\n{key}\r\n\r\n")), Some(vec![key.clone()]));
        for text in
            ["", &key[..40], &key[..76], &key.replace('C', "!"), &format!("{key}\n-----BEGIN OPENSSH PRIVATE KEY-----")]
        {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
