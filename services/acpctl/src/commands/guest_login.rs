//! Login to new systems: by default, the user who creates a system can log in with their SSH keys.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use acp_base::{Failure, Name};
use acp_wire_model::Kind;
use serde_json::{Value, json};

use super::password;
use crate::{args::key_lines, error, secret, session::Session};

/// Adds the login data to the spec of a new system, and prints a note if nobody could log in.
pub(super) async fn prepare(session: &Session, name: &Name, spec: &mut Value) -> Result<(), Failure> {
    if let Some(file) = spec["vm"]["cloud_init"]["password"].as_str().and_then(|text| text.strip_prefix('@')) {
        spec["vm"]["cloud_init"]["password"] = json!(password::hash(&secret::password(Path::new(file))?)?);
    }
    if !allow_caller(spec) && session.out.is_for_people() && is_from_elsewhere(session, spec).await {
        error::say(&no_login_warning(name));
    }
    Ok(())
}

/// Returns whether the system starts from a downloaded image. Users know how to log in to images that they made
/// themselves.
async fn is_from_elsewhere(session: &Session, spec: &Value) -> bool {
    let images = spec["disks"]
        .as_object()
        .into_iter()
        .flat_map(|disks| disks.values())
        .filter_map(|disk| disk["image"].as_str());
    for image in images {
        let source = session.get(Kind::Image, image).await.map(|image| image.spec["source"].clone());
        if source.is_ok_and(|source| source.as_str().is_some_and(|source| source.starts_with("http"))) {
            return true;
        }
    }
    false
}

/// Adds the caller's public SSH keys to a system that starts from an image, unless its spec already defines who can log
/// in. Returns whether somebody can log in, as far as this is known: images may contain passwords, and other systems
/// are installed manually.
fn allow_caller(spec: &mut Value) -> bool {
    let disks = spec["disks"].as_object();
    let is_made_from_image = disks.is_some_and(|disks| disks.values().any(|disk| disk["image"].is_string()));
    if !is_made_from_image
        || !spec["vm"]["cloud_init"]["keys"].is_null()
        || !spec["vm"]["cloud_init"]["user_data"].is_null()
    {
        return true;
    }
    let keys = own_keys();
    if keys.is_empty() {
        return !spec["vm"]["cloud_init"]["password"].is_null();
    }
    spec["vm"]["cloud_init"]["keys"] = json!(keys);
    true
}

/// Returns the lines of `~/.ssh/*.pub`.
fn own_keys() -> Vec<String> {
    let folder = env::var_os("HOME").map(|home| PathBuf::from(home).join(".ssh"));
    let entries = folder.and_then(|folder| fs::read_dir(folder).ok()).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "pub"));
    files.sort();
    let texts = files.into_iter().filter_map(|path| fs::read_to_string(path).ok());
    texts.flat_map(|text| key_lines(&text)).filter(|line| line.contains(" AAAA")).collect()
}

fn no_login_warning(name: &Name) -> String {
    format!(
        "nobody can log in to {name} unless its image says so: there is no key in ~/.ssh. ssh-keygen makes one for the next system; \
         --key names another, and --password-file - asks for a password"
    )
}
