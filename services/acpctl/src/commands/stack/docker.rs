//! Finds the volumes that Docker has for a project on this machine.

use std::{collections::BTreeMap, path::PathBuf};

use acp_base::Failure;
use serde_json::Value;
use tokio::process::Command;

/// Directories by the name of the volume, or as `SERVICE:PATH` if Docker has made that up.
pub(super) type Volumes = BTreeMap<String, PathBuf>;

/// Length of the name of an anonymous volume.
const ANONYMOUS_CHARS: usize = 64;

async fn docker(arguments: &[&str]) -> Result<String, Failure> {
    let failed =
        |reason: &str| Failure::precondition(format!("--data needs Docker on this machine: {}", reason.trim()));
    let output = Command::new("docker").args(arguments).output().await.map_err(|error| failed(&error.to_string()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(&String::from_utf8_lossy(&output.stderr))),
    }
}

/// Describes the containers or the volumes of a project.
async fn inspect(kind: &str, project: &str) -> Result<Vec<Value>, Failure> {
    let filter = format!("--filter=label=com.docker.compose.project={project}");
    let ids = docker(&[kind, "ls", if kind == "container" { "-aq" } else { "-q" }, &filter]).await?;
    if ids.trim().is_empty() {
        return Ok(Vec::new());
    }
    let text = docker(&[kind, "inspect"].into_iter().chain(ids.split_whitespace()).collect::<Vec<_>>()).await?;
    serde_json::from_str(&text).map_err(|error| Failure::internal(format!("docker {kind} inspect: {error}")))
}

pub(super) async fn volumes(project: &str, may_run: bool) -> Result<Volumes, Failure> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let named = inspect("volume", project).await?;
    let mut all: Volumes =
        named.iter().map(|volume| (text(&volume["Name"]), text(&volume["Mountpoint"]).into())).collect();
    for container in inspect("container", project).await? {
        let service = text(&container["Config"]["Labels"]["com.docker.compose.service"]);
        if container["State"]["Running"] == true && !may_run {
            return Err(Failure::precondition(format!(
                "{service} still runs under Docker, and changes its files; first: docker compose stop"
            )));
        }
        for mount in container["Mounts"].as_array().into_iter().flatten().filter(|mount| mount["Type"] == "volume") {
            let name = text(&mount["Name"]);
            let is_anonymous = name.len() == ANONYMOUS_CHARS && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            all.insert(
                if is_anonymous { format!("{service}:{}", text(&mount["Destination"])) } else { name },
                text(&mount["Source"]).into(),
            );
        }
    }
    if let Some(path) = all.values().find(|path| path.read_dir().is_err()) {
        return Err(Failure::precondition(format!(
            "--data: cannot read {}; run this as root on the Docker host",
            path.display()
        )));
    } else if all.is_empty() {
        return Err(Failure::not_found(format!(
            "--data: Docker has no volumes of the project {project}; see: docker volume ls"
        )));
    }
    Ok(all)
}
