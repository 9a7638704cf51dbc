//! Shared addresses: one unit `keepalived@<network>` for each network that has one.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use acp_base::{Failure, Uid, fnv1a};
use acp_io_daemon::{Context, Pace};
use acp_io_rpc::Unit;
use acp_wire_api::framework::SpawnUnitRequest;
use tokio::sync::watch;

/// A text for each network.
type Texts = BTreeMap<Uid, String>;

/// Channels to the reconciler.
#[derive(Debug)]
pub(crate) struct SharedAddresses {
    /// Configurations of keepalived, or `None` until the specs are known.
    pub(crate) wanted: watch::Sender<Option<Texts>>,
    /// Reasons why a unit does not run.
    pub(crate) problems: watch::Receiver<Texts>,
}

impl SharedAddresses {
    pub(crate) fn start(context: &Context, interval: Duration) -> Self {
        let ((wanted, mut desired), (reporter, problems)) = (watch::channel(None), watch::channel(Texts::new()));
        let mut reconciler = context.reconciler("shared addresses", Pace::every(interval));
        let (own, directory) = (context.clone(), context.paths.state.join("keepalived"));
        context.spawn("shared addresses", async move {
            while reconciler.due_for(&mut desired).await {
                let wanted: Option<Texts> = desired.borrow_and_update().clone();
                let known = fs::read_dir(&directory)
                    .into_iter()
                    .flatten()
                    .flatten()
                    .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
                let mut all: BTreeMap<Uid, Option<&String>> =
                    known.filter(|_| wanted.is_some()).map(|uid| (uid, None)).collect();
                all.extend(wanted.iter().flatten().map(|(uid, text)| (*uid, Some(text))));
                let mut now = Texts::new();
                for (uid, text) in all {
                    let unit = Unit::new(&own.client, "keepalived", uid.simple());
                    now.extend(
                        apply(&unit, &directory.join(uid.simple()), text)
                            .await
                            .err()
                            .map(|failure| (uid, failure.message)),
                    );
                }
                reporter.send_if_modified(|known| std::mem::replace(known, now) != *known);
                // The networks report the problems.
                reconciler.done(Ok::<(), Failure>(()));
            }
        });
        Self { wanted, problems }
    }
}

async fn apply(unit: &Unit, directory: &Path, text: Option<&String>) -> Result<(), Failure> {
    let unwritable = |error| Failure::unavailable(format!("cannot write {}: {error}", directory.display()));
    let Some(text) = text else {
        unit.remove().await?;
        return fs::remove_dir_all(directory).map_err(unwritable);
    };
    if !Path::new("/usr/sbin/keepalived").exists() {
        return Err(Failure::precondition("this node lacks keepalived: apt install keepalived"));
    }
    let file = directory.join("keepalived.conf");
    if fs::read_to_string(&file).ok().as_ref() != Some(text) {
        fs::create_dir_all(directory)
            .and_then(|()| acp_io_state_file::replace(&file, text.as_bytes(), 0o600))
            .map_err(unwritable)?;
    }
    let files = [("use-file", "keepalived.conf"), ("pid", "parent.pid"), ("vrrp_pid", "vrrp.pid")];
    let files = files.map(|(option, name)| format!("--{option}={}", directory.join(name).display()));
    // Other arguments replace the unit, which then reads the new configuration.
    let arguments = files.into_iter().chain([format!("--config-id={:x}", fnv1a(text.bytes()))]).collect();
    let status = unit.ensure(SpawnUnitRequest { arguments, ..SpawnUnitRequest::default() }).await?;
    if status.state.is_up() {
        Ok(())
    } else {
        Err(Failure::unavailable(format!("keepalived does not run: {}", status.reason)))
    }
}
