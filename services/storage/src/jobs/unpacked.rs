//! The node's store of unpacked container images. A new image is unpacked at its import, so that one which cannot run fails there.

use std::{
    fs::File,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    path::Path,
    time::Duration,
};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_rpc::{Unit, socket_pair};
use acp_wire_api::{framework::SpawnUnitRequest, worker};
use acp_wire_model::image::DiskFormat;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader},
    sync::oneshot,
    time::timeout,
};

use crate::api::{Api, image_file};

/// Time limit for unpacking an image, including the wait for others.
const PULL_MAX: Duration = Duration::from_secs(3 * 3600);

/// Maximum size of the answer, which contains the settings of the image.
const ANSWER_BYTES_MAX: u64 = 2 << 20;

fn has_podman() -> bool {
    Path::new("/usr/bin/podman").exists()
}

async fn open(api: &Api, pool: &Name, image: Uid) -> Result<Vec<OwnedFd>, Failure> {
    let order = worker::OpenRequest {
        file: image_file(image),
        is_incoming: false,
        is_shared: false,
        created_for: None,
        owner: None,
    };
    Ok(api.await_reply(pool, api.worker(pool).call_fds::<worker::Open>(order, Vec::new())).await?.1)
}

/// Starts to remove the unpacked copy of a container image whose file is about to be deleted. After a failure, it expires by itself.
pub(crate) async fn forget(api: &Api, pool: &Name, image: Uid) {
    let format = api.look(|view| Some(view.pools.get(pool)?.image(image)?.format));
    if format != Some(DiskFormat::Oci) || !has_podman() {
        return;
    }
    let Some(Ok(found)) =
        open(api, pool, image).await.into_iter().flatten().next().map(|file| File::from(file).metadata())
    else {
        return;
    };
    let (record, unit) = (
        format!("{:x}-{:x}-{:x}", if found.is_file() { found.ino() } else { 0 }, found.mtime(), found.mtime_nsec()),
        Unit::new(&api.context.client, "forget", image.simple()),
    );
    api.context.spawn("removal of an unpacked image", async move {
        let run = async {
            let request = SpawnUnitRequest {
                arguments: vec![record],
                fds: vec!["owner".to_owned()],
                ..SpawnUnitRequest::default()
            };
            let (mut ended, owner) = socket_pair()?;
            unit.spawn_fds(request, vec![owner]).await?;
            drop(timeout(PULL_MAX, ended.read_u8()).await);
            Ok(())
        };
        if let Err(failure) = run.await.and(unit.erase().await) {
            tracing::info!(%image, %failure, "cannot remove the unpacked copy of an image");
        }
    });
}

/// Unpacks the file of an image. Returns whether it starts an init system.
pub(super) async fn try_out(api: &Api, pool: &Name, image: Uid) -> Result<bool, Failure> {
    unpack(api, pool, image, image).await
}

/// Does the same in a unit that is named after `user`, so that several users can unpack one image at the same time.
pub(crate) async fn unpack(api: &Api, pool: &Name, image: Uid, user: Uid) -> Result<bool, Failure> {
    // A node without Podman can still keep images for others.
    if !has_podman() {
        return Ok(false);
    }
    let mut fds = open(api, pool, image).await?;
    let ((answer, far), (_ended, owner)) = (socket_pair()?, socket_pair()?);
    fds.extend([far, owner]);
    let unit = Unit::new(&api.context.client, "pull", user.simple());
    unit.remove().await?;
    // A cancelled job drops the sender.
    let ((_in_use, unused), own) = (oneshot::channel::<()>(), unit.clone());
    api.context.spawn("end of a trial", async move {
        drop(unused.await);
        if let Err(failure) = own.erase().await {
            tracing::warn!(unit = own.name(), %failure, "cannot remove the unit that has unpacked an image");
        }
    });
    let request = SpawnUnitRequest {
        fds: ["archive", "answer", "owner"].map(str::to_owned).into(),
        ..SpawnUnitRequest::default()
    };
    unit.spawn_fds(request, fds).await?;
    let mut line = Vec::new();
    let late = |_elapsed| Failure::new(Code::DeadlineExceeded, "the image was not unpacked within 3 hours; try again");
    drop(
        timeout(PULL_MAX, BufReader::new(answer.take(ANSWER_BYTES_MAX)).read_until(b'\n', &mut line))
            .await
            .map_err(late)?,
    );
    let killed = || Err("the unit that unpacks it was killed; it may need more than 1 GiB of memory".to_owned());
    let result = serde_json::from_slice::<Result<Value, String>>(&line).unwrap_or_else(|_error| killed());
    result
        .map(|image| starts_init(&image["settings"]))
        .map_err(|reason| Failure::invalid(format!("the image cannot be used: {reason}")))
}

/// Returns whether the settings of an image start an init system. Supervisors of applications, like `/init` of s6, are none.
fn starts_init(settings: &Value) -> bool {
    let program = settings["Entrypoint"][0].as_str().or(settings["Cmd"][0].as_str()).unwrap_or_default();
    ["/sbin/init", "/systemd/systemd", "/bin/systemd"].iter().any(|end| program.ends_with(end))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn only_the_init_of_an_operating_system_makes_a_system_container() {
        for (settings, expected) in [
            (json!({ "Cmd": ["/usr/sbin/init"] }), true),
            (json!({ "Entrypoint": ["/lib/systemd/systemd"], "Cmd": ["--log-target=console"] }), true),
            (json!({ "Entrypoint": ["/init"] }), false),
            (json!({ "Entrypoint": ["start"], "Cmd": ["/sbin/init"] }), false),
            (json!(null), false),
        ] {
            assert_eq!(super::starts_init(&settings), expected, "{settings}");
        }
    }
}
