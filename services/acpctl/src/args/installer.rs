//! Arguments of `acpctl installer`.

use std::{net::IpAddr, path::PathBuf};

use clap::Args;

/// The answers that an installer image gets.
#[derive(Clone, Debug, Args)]
pub struct InstallerArgs {
    /// The installer image of a release
    pub image: PathBuf,
    /// The new image, which installs without questions
    pub new_image: PathBuf,
    /// Name of the host, and of its node
    #[arg(long, value_name = "NAME", value_parser = hostname)]
    pub hostname: String,
    /// File with public SSH keys for root, which has no password; can be repeated
    #[arg(long = "key", value_name = "FILE", required = true)]
    pub keys: Vec<PathBuf>,
    /// The disk: serial=, wwn=, model= or name=, with the value that lsblk shows; twice for RAID 1 [default: the only disk]
    #[arg(long = "disk", value_name = "FIELD=VALUE", value_parser = selector)]
    pub disks: Vec<String>,
    /// Erase these disks even if they contain data; needs serial= or wwn=
    #[arg(long, requires = "disks")]
    pub wipe: bool,
    /// Fixed address [default: DHCP on all cards]
    #[arg(long, value_name = "IP/LENGTH", value_parser = address)]
    pub address: Option<(IpAddr, u8)>,
    /// Gateway for the fixed address
    #[arg(long, value_name = "IP", requires = "address")]
    pub gateway: Option<IpAddr>,
    /// DNS server for the fixed address; can be repeated
    #[arg(long, value_name = "IP", requires = "address")]
    pub dns: Vec<IpAddr>,
    /// Card that gets the fixed address [default: the only one with a cable]
    #[arg(long, value_name = "MAC", requires = "address", value_parser = mac)]
    pub card: Option<String>,
    /// File with a token from `node token create`: the host joins that cluster, and the new image contains the token
    #[arg(long, value_name = "FILE")]
    pub join: Option<PathBuf>,
}

fn hostname(text: &str) -> Result<String, &'static str> {
    if text == "localhost" {
        return Err("every host has that name: choose another");
    }
    let is_valid = text.len() <= 63
        && text.starts_with(|first: char| first.is_ascii_lowercase())
        && !text.ends_with('-')
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    is_valid.then(|| text.to_owned()).ok_or("use lowercase letters, digits and hyphens, and begin with a letter")
}

fn selector(text: &str) -> Result<String, &'static str> {
    let is_valid = text.split_once('=').is_some_and(|(field, value)| {
        ["serial", "wwn", "model", "name"].contains(&field)
            && !value.is_empty()
            && !value.contains(char::is_control)
            && !value.starts_with('/')
    });
    is_valid.then(|| text.to_owned()).ok_or("write it like serial=S4X9, wwn=0x5002538e, model=MZ7L3480 or name=sda")
}

fn address(text: &str) -> Result<(IpAddr, u8), &'static str> {
    let parts = text.split_once('/').and_then(|(ip, length)| Some((ip.parse().ok()?, length.parse().ok()?)));
    let is_valid = |(ip, length): &(IpAddr, u8)| {
        (1..=if ip.is_ipv4() { 32 } else { 128 }).contains(length)
            && !matches!(ip, IpAddr::V4(ip) if *length < 31 && [0, !0 << length].contains(&(ip.to_bits() << length)))
            && !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
    };
    parts.filter(is_valid).ok_or("write the address of the host and its prefix length, like 192.0.2.5/24")
}

fn mac(text: &str) -> Result<String, &'static str> {
    let is_byte = |part: &str| part.len() == 2 && part.bytes().all(|digit| digit.is_ascii_hexdigit());
    let is_valid = text.len() == 17 && text.split(':').all(is_byte);
    is_valid.then(|| text.to_ascii_lowercase()).ok_or("write it like 3c:ec:ef:01:02:03")
}
