//! `acpctl tools install`: fetches the Terraform provider and the Ansible collection from a node, for this user.

use std::{fs, io, path::Path};

use acp_base::Failure;
use acp_client::Connection;
use acp_wire_api::{Empty, daemon::GetHealth, webapi::GetEndpoint};
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use crate::{remote::Server, session::Session};

/// Address of the provider, which is also its directory in a mirror.
const PROVIDER: &str = "acp.internal/acp/acp";

pub(super) async fn install(session: &mut Session) -> Result<u8, Failure> {
    let home = std::env::home_dir().ok_or_else(|| Failure::precondition("there is no home directory: set HOME"))?;
    let server = server(session).await?;
    let mirror = format!("/tools/terraform/{PROVIDER}");
    let keys = async |file: &str, field: &str| {
        let list: Value = serde_json::from_slice(&server.get(&format!("{mirror}/{file}")).await?).unwrap_or_default();
        let keys: Vec<String> = list[field].as_object().into_iter().flat_map(|all| all.keys().cloned()).collect();
        // They become parts of file names.
        let is_plain = |key: &String| key.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let is_valid = !keys.is_empty() && keys.iter().all(is_plain);
        is_valid.then_some(keys).ok_or_else(|| Failure::precondition(format!("{mirror}/{file} of the node is invalid")))
    };
    let version = keys("index.json", "versions").await?.remove(0);
    let (platforms, mut archives) = (keys(&format!("{version}.json"), "archives").await?, Vec::new());
    for platform in &platforms {
        let name = format!("terraform-provider-acp_{version}_{platform}.zip");
        archives.push((server.get(&format!("{mirror}/{name}")).await?, name));
    }
    let collection = server.get("/tools/ansible/acp-cluster.tar.gz").await?;
    let (plugins, collections) =
        (home.join(".terraform.d/plugins"), home.join(".ansible/collections/ansible_collections/acp"));
    let unwritten =
        |directory: &Path, error| Failure::precondition(format!("cannot write to {}: {error}", directory.display()));
    store_provider(&plugins.join(PROVIDER), &version, &archives).map_err(|error| unwritten(&plugins, error))?;
    store_collection(&collections, &collection).map_err(|error| unwritten(&collections, error))?;
    let options: String = platforms.iter().map(|platform| format!(" -platform={platform}")).collect();
    let lock = format!("tofu providers lock -fs-mirror={}{options}", plugins.display());
    // Without an exact version, Terraform ignores a release candidate.
    let requirement = format!("acp = {{ source = \"{PROVIDER}\", version = \"{version}\" }}");
    let sentence = format!(
        "installed version {version} of the provider {PROVIDER} and of the collection acp.cluster\n\
         In required_providers, write: {requirement}\n\
         To make a lock file for all platforms, run this with tofu or terraform: {lock}"
    );
    let result = json!({ "version": version, "platforms": platforms, "requirement": requirement, "lock": lock });
    session.out.done(&sentence, &result).map(|()| crate::DONE)
}

/// Returns a sentence with the download of the right client, if the node at this address has another version.
pub(crate) async fn other_version(acp: &Connection, address: &str) -> Option<String> {
    let (own, health) = (env!("CARGO_PKG_VERSION"), acp.call::<GetHealth>("webapi", Empty {}).await.ok()?);
    let version = health.version.replace(char::is_control, "");
    (version != own).then(|| {
        format!("this client has version {own}; the node has {version}, and its client at https://{address}/tools/")
    })
}

/// Returns the HTTPS server of the session's node.
async fn server(session: &Session) -> Result<Server, Failure> {
    let endpoint = session.call::<GetEndpoint>("webapi", Empty {}).await?;
    let local = || Server::new(&format!("localhost:{}", endpoint.port), Some(&endpoint.fingerprint));
    session.chosen_server().map_or_else(local, Ok)
}

fn store_provider(directory: &Path, version: &str, archives: &[(Vec<u8>, String)]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for (bytes, name) in archives {
        let file = tempfile::NamedTempFile::new_in(directory)?;
        fs::write(&file, bytes)?;
        file.persist(directory.join(name))?;
    }
    // A provider that was built by hand would take precedence, and has another checksum.
    remove(&directory.join(version))
}

fn store_collection(directory: &Path, archive: &[u8]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let new = tempfile::tempdir_in(directory)?;
    tar::Archive::new(GzDecoder::new(archive)).unpack(new.path().join("cluster"))?;
    remove(&directory.join("cluster"))?;
    fs::rename(new.path().join("cluster"), directory.join("cluster"))
}

fn remove(directory: &Path) -> io::Result<()> {
    if directory.exists() { fs::remove_dir_all(directory) } else { Ok(()) }
}
