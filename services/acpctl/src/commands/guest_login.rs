//! Login to new systems: by default, the user who creates a system can log in with their SSH keys.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use acp_base::{ByteSize, Code, Failure};
use acp_client::password;
use acp_core_storage::Reference;
use acp_wire_model::{
    Kind,
    project::{qualify, suffix},
};
use serde_json::{Value, json};

use super::guest::ssh;
use crate::{error, secret, session::Session, text_file};

/// Size below which an image is an appliance, for which no key is created.
const CLOUD_IMAGE_MIN: ByteSize = ByteSize::mib(128);

/// Adds the login data to the spec of a new system. Returns `false` if the image of its disk `root` must be looked for.
pub(super) async fn prepare(session: &Session, system: &str, spec: &mut Value) -> Result<bool, Failure> {
    if let Some(file) = spec["vm"]["cloud_init"]["password"].as_str().and_then(|text| text.strip_prefix('@')) {
        spec["vm"]["cloud_init"]["password"] = json!(password::hash(&secret::password(Path::new(file))?)?);
    }
    let root = spec["disks"]["root"]["image"].as_str();
    let other = || spec["disks"].as_object()?.values().find_map(|disk| disk["image"].as_str());
    let Some(name) = root.or_else(other) else { return Ok(true) };
    if Reference::is_one(name) {
        if spec["container"]["system_container"] == true {
            add_root_keys(spec);
        }
        return Ok(false);
    }
    let find = async |name: &str| match session.get(Kind::Image, name).await {
        Err(failure) if failure.code == Code::NotFound => Ok(None),
        found => found.map(|image| Some(image.spec)),
    };
    // As in the cluster, a short name first means the image of the system's project.
    let own = match suffix(system) {
        Some(_) => find(&qualify(name, &session.acp().objects().project_of(system).await?.name)).await?,
        None => None,
    };
    let image = if own.is_some() { own } else { find(name).await? };
    let is_usually_system = image.as_ref().is_some_and(|image| image["template"]["system_container"] == true);
    let has_command = ["command", "arguments"].iter().any(|field| !spec["container"][field].is_null());
    if spec["container"]["system_container"].as_bool().unwrap_or(is_usually_system && !has_command) {
        add_root_keys(spec);
        return Ok(image.is_some());
    }
    let (is_found, cloud) = (image.is_some() || root.is_none(), &spec["vm"]["cloud_init"]);
    let is_disk = image.as_ref().is_none_or(|image| matches!(image["format"].as_str(), Some("qcow2" | "raw")));
    if is_disk && cloud["keys"].is_null() {
        let is_cloud = image.is_none_or(|image| image["virtual_size_bytes"].as_u64() >= Some(CLOUD_IMAGE_MIN.0));
        let mut keys = own_keys();
        if keys.is_empty() && is_cloud && !session.is_plan() {
            match ssh::own_key().await {
                Ok(key) => keys.push(key),
                Err(failure) => error::say(&format!("note: the system gets no SSH key: {failure}")),
            }
        }
        if !keys.is_empty() {
            spec["vm"]["cloud_init"]["keys"] = json!(keys);
        }
    }
    Ok(is_found)
}

/// Gives root of a system container the keys of `--key`, or else those of the user.
fn add_root_keys(spec: &mut Value) {
    let given =
        spec.pointer_mut("/vm/cloud_init").and_then(Value::as_object_mut).and_then(|cloud| cloud.remove("keys"));
    if spec["vm"] == json!({ "cloud_init": {} }) {
        spec.as_object_mut().map(|fields| fields.remove("vm"));
    }
    if given.is_some() || spec["container"]["root_keys"].is_null() {
        spec["container"]["root_keys"] = given.unwrap_or_else(|| json!(own_keys()));
    }
}

/// Returns the files `~/.ssh/*.pub`.
pub(super) fn key_files() -> Vec<PathBuf> {
    let folder = env::home_dir().map(|home| home.join(".ssh"));
    let entries = folder.and_then(|folder| fs::read_dir(folder).ok()).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.retain(|path| {
        path.extension().is_some_and(|extension| extension == "pub") && !path.to_string_lossy().ends_with("-cert.pub")
    });
    files.sort();
    files
}

fn own_keys() -> Vec<String> {
    let keys_of = |path: PathBuf| {
        text_file::public_keys(&path)
            .inspect_err(|error| error::say(&format!("note: {} is left out: {error}", path.display())))
            .unwrap_or_default()
    };
    key_files().into_iter().flat_map(keys_of).collect()
}
