//! Short options for systems, and options whose values are read from files.

use acp_base::{ByteSize, Name, NameError};
use acp_wire_model::{forward::Forward, system::ssh_keys};
use clap::{Arg, ArgAction, ArgMatches, Command, error::ErrorKind, value_parser};
use serde_json::{Map, Value, json};

use super::{RunCommand, Verb, declared::wrong};
use crate::text_file;

/// Name that stands for the first network interface in a patch, and for the disk that `--size` means.
pub(crate) const FIRST: &str = "*";

/// Value of `--network` for a system without a network.
const NONE: &str = "none";

/// Returns the command `run` with the arguments that only it has.
pub(super) fn run() -> Command {
    Command::new("run").about("Create and start a virtual machine or a container").args([
        Arg::new("source")
            .value_name("IMAGE")
            .required(true)
            .help("An image, an entry of the catalogue, a file, or one like nginx:1.27"),
        Arg::new("name")
            .value_name("NAME")
            .value_parser(value_parser!(Name))
            .help("The new system [default: named after the image]"),
        Arg::new("program")
            .value_name("COMMAND")
            .last(true)
            .num_args(1..)
            .help("In a container: replaces the command of the image"),
        Arg::new("protect").long("protect").action(ArgAction::SetTrue).help("Prevent deletion"),
    ])
}

/// Returns the options that only `create` has.
pub(super) fn only_create() -> [Arg; 3] {
    let image = Arg::new("image").long("image").value_name("IMAGE").value_parser(image);
    [
        image.help(
            "An image, an entry of the catalogue, or one in a registry, like nginx:1.27; it is fetched if necessary",
        ),
        Arg::new("start").long("start").action(ArgAction::SetTrue).help("Start the system once it is created"),
        Arg::new("count")
            .long("count")
            .value_name("N")
            .value_parser(clap::value_parser!(u32).range(1..=50))
            .help("Create several equal systems, named NAME-1, NAME-2 and so on"),
    ]
}

/// Returns the additional options for new systems.
pub(super) fn forms() -> [Arg; 2] {
    let network = Arg::new("network").long("network").value_name("NETWORK").value_parser(value_parser!(Name));
    [
        network.action(ArgAction::Append).help("Connect the system to this network, or to `none` [default: default]"),
        Arg::new("password_file").long("password-file").value_name("FILE").help(
            "File with the console password for the image's user; - reads standard input, or asks for it on a terminal",
        ),
    ]
}

/// Adds the options and the letters that `run`, `create` and `set` have in common.
pub(super) fn with_common_options(command: Command) -> Command {
    let port =
        Arg::new("forward").short('p').long("port").value_name("NODE:GUEST").value_parser(value_parser!(Forward));
    let size = Arg::new("size").long("size").value_name("SIZE").value_parser(value_parser!(ByteSize));
    let letters = [("cpus", 'c'), ("memory_bytes", 'm'), ("env", 'e')];
    let command =
        letters.into_iter().fold(command, |command, (id, letter)| command.mut_arg(id, |arg| arg.short(letter)));
    command.args(cloud()).args([
        port.action(ArgAction::Append)
            .help("Forward a port of the node to the system, like 8080:80, 53:53/udp or 127.0.0.1:8080:80"),
        size.help("Size of the root disk, or of the disk at / of a container; it can only grow"),
    ])
}

/// Completes the fields that were given to `run`.
pub(super) fn read_run(mut spec: Value, matches: &ArgMatches) -> Result<Verb, clap::Error> {
    place_nics(&mut spec, matches)?;
    if let Some(words) = matches.get_many::<String>("program") {
        if !spec["container"]["arguments"].is_null() {
            return Err(wrong(ErrorKind::ArgumentConflict, "give either --arguments or a command after --"));
        }
        spec["container"]["arguments"] = json!(words.map(|word| quoted(word)).collect::<Vec<_>>().join(" "));
    }
    Ok(Verb::Run(RunCommand {
        image: matches.get_one::<String>("source").cloned().expect("clap requires it"),
        name: matches.get_one::<Name>("name").cloned(),
        spec,
        is_protected: matches.get_flag("protect"),
        is_waiting: !matches.get_flag("no_wait"),
    }))
}

/// Quotes a word for a shell, if it needs that.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "_-./:=@,+".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Returns the additional option for changing a system.
pub(super) fn newer_image() -> Arg {
    let image = Arg::new("image").long("image").value_name("IMAGE").value_parser(image);
    image
        .help("New image of a container, used from its next start; its volumes stay, and its other files are set aside")
}

/// Returns the options for cloud-init.
fn cloud() -> [Arg; 3] {
    let key = Arg::new("key").long("key").value_name("FILE").action(ArgAction::Append);
    let data = Arg::new("user_data").long("user-data").value_name("FILE");
    [
        key.value_parser(keys).help(
            "SSH public key that can log in, as a file or as text; `none` allows no key [default for new systems: ~/.ssh/*.pub]",
        ),
        data.value_parser(read).help("File with user data for cloud-init in the guest: a script, or a #cloud-config"),
 Arg::new("network_config").long("network-config").value_name("FILE").value_parser(read).help("File with a network configuration for cloud-init, instead of the generated one"),
    ]
}

/// Accepts the name of an image, or a reference to an image in a registry.
fn image(text: &str) -> Result<String, NameError> {
    if text.contains(['/', ':']) { Ok(text.to_owned()) } else { text.parse::<Name>().map(|name| name.to_string()) }
}

pub(super) fn read(file: &str) -> Result<String, String> {
    text_file::read(file).map_err(|error| error.to_string())
}

/// Returns the SSH keys of a file, or the key that is given directly.
fn keys(text: &str) -> Result<Vec<String>, String> {
    if text == "none" {
        return Ok(Vec::new());
    }
    if text.contains(" AAAA") {
        return ssh_keys::read(text).map_err(|error| error.to_string());
    }
    text_file::public_keys(text).map_err(|error| error.to_string())
}

/// Adds the values of the short options to the spec.
pub(super) fn take(spec: &mut Value, matches: &ArgMatches, is_new: bool) {
    let names = |flag: &str| matches.try_get_many::<Name>(flag).ok().flatten().into_iter().flatten();
    if let Some(image) = matches.try_get_one::<String>("image").ok().flatten() {
        spec["disks"]["root"]["image"] = json!(image);
    }
    if let Some(size) = matches.try_get_one::<ByteSize>("size").ok().flatten() {
        spec["disks"][if is_new { "root" } else { FIRST }]["size_bytes"] = json!(size);
    }
    for network in names("network") {
        let nic = &mut spec["nics"][network.as_str()];
        if nic.is_null() {
            *nic = json!({});
        }
    }
    for forward in matches.try_get_many::<Forward>("forward").ok().flatten().into_iter().flatten() {
        let given = spec["nics"].as_object().and_then(|nics| nics.keys().next().cloned());
        let nic = names("network")
            .next()
            .map(Name::to_string)
            .or(given)
            .unwrap_or_else(|| if is_new { "default" } else { FIRST }.to_owned());
        spec["nics"][nic]["forwards"][forward.key()] = json!(forward);
    }
    if let Some(keys) = matches.try_get_many::<Vec<String>>("key").ok().flatten() {
        spec["vm"]["cloud_init"]["keys"] = keys.flatten().cloned().collect();
    }
    if let Some(file) = matches.try_get_one::<String>("password_file").ok().flatten() {
        // The file is read and hashed later, after the whole command line has been validated.
        spec["vm"]["cloud_init"]["password"] = json!(format!("@{file}"));
    }
    for field in ["user_data", "network_config"] {
        if let Some(text) = matches.try_get_one::<String>(field).ok().flatten() {
            spec["vm"]["cloud_init"][field] = json!(text);
        }
    }
}

/// Assigns the slots of a new system's network interfaces in the order of the command line, because a spec is
/// unordered. The first interface has the default route.
pub(super) fn place_nics(spec: &mut Value, matches: &ArgMatches) -> Result<(), clap::Error> {
    let Some(nics) = spec.get_mut("nics").and_then(Value::as_object_mut) else { return Ok(()) };
    if let Some(none) = nics.remove(NONE) {
        let is_alone = nics.is_empty() && none == json!({});
        return is_alone
            .then_some(())
            .ok_or_else(|| wrong(ErrorKind::ArgumentConflict, "--network none allows no other network and no port"));
    } else if nics.len() < 2 {
        return Ok(());
    }
    let whole = matches.get_many::<Value>("nics").into_iter().flatten().filter_map(Value::as_object);
    let whole = whole.flat_map(Map::keys).map(String::as_str).zip(matches.indices_of("nics").into_iter().flatten());
    let short = matches.get_many::<Name>("network").into_iter().flatten().map(Name::as_str);
    let short = short.zip(matches.indices_of("network").into_iter().flatten());
    let mut given: Vec<(&str, usize)> = whole.chain(short).collect();
    given.sort_by_key(|(_name, index)| *index);
    let mut place = 1;
    for (name, _index) in given {
        if let Some(nic) = nics.get_mut(name).filter(|nic| nic["slot"].is_null()) {
            nic["slot"] = json!(place);
            place += 1;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn ssh_keys_are_read_from_a_file_or_given_inline() {
        let one = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA me@home";
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), format!("# the team\n{one}\n\n{one}\n")).expect("written");
        assert_eq!(keys(&file.path().display().to_string()), Ok(vec![one.to_owned(); 2]));
        let marked = format!("\u{feff}{one}\r\n");
        for bytes in [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.into_bytes()] {
            fs::write(file.path(), bytes).expect("written");
            assert_eq!(keys(&file.path().display().to_string()), Ok(vec![one.to_owned()]));
        }
        fs::write(file.path(), "").expect("written");
        assert!(keys(&file.path().display().to_string()).expect_err("empty").contains("no public SSH key"));
        assert_eq!(keys(one), Ok(vec![one.to_owned()]));
        assert_eq!(keys("none"), Ok(Vec::new()));
        assert!(keys("/no/such/file").expect_err("missing").contains("No such file"));
    }
}
