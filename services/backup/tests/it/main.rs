//! The daemon with a real database, and fake disks, hypervisor and worker.

mod fakes;
mod formats;
mod restores;
mod schedules;
mod shares;
mod takeovers;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use acp_backup::{Backup, Config};
use acp_base::{Code, Failure, Name, Uid};
use acp_dev_fakes::{ClusterStandIn, FrameworkStandIn, LIMIT};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_daemon::{Context, Daemon as _};
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    Empty,
    backup::{BackupsRequest, CreateBackup, CreateBackupRequest, DeleteBackup, ListBackups, RestoreBackup},
    jobs,
    jobs::{Cancel, Get, JobRequest},
};
use acp_wire_model::{Kind, job::JobState, object::Facet};
use serde_json::json;
use tempfile::TempDir;

use fakes::Fakes;

struct World {
    _directory: TempDir,
    cluster: ClusterStandIn,
    _framework: FrameworkStandIn,
    /// Number of times that the worker was started.
    workers: Arc<AtomicUsize>,
    fakes: Fakes,
    context: Context,
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

impl World {
    /// Starts the daemon with a repository `nas`, and the systems `web` and `db`.
    async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let run = directory.path();
        let cluster = ClusterStandIn::start(run, Backup::NOUN);
        let workers = Arc::new(AtomicUsize::new(0));
        let started = Arc::clone(&workers);
        let framework = FrameworkStandIn::start(run, move |_request| {
            started.fetch_add(1, Ordering::Relaxed);
            None
        });
        let fakes = Fakes::start(run);
        cluster.declare(Kind::Pool, "default", json!({}));
        for system in ["web", "db"] {
            cluster.declare(Kind::System, system, json!({"node": "test", "disks": {"root": {"size_bytes": 1 << 20}}}));
        }
        cluster.declare(Kind::Repository, "nas", json!({"location": "/srv/backup", "key": "the key of a test"}));
        let context = Context::for_test(Backup::NOUN, run, Backup::INTERFACES());
        acp_backup::start(Config::default(), &context).expect("started");
        let world = Self { _directory: directory, cluster, _framework: framework, workers, fakes, context };
        let is_ready = async || {
            let status = world.cluster.slot(Kind::Repository, "nas", Facet::Status);
            seen(status, |status| status["state"] == "ready")
        };
        wait_for_async("the repository to be ready", LIMIT, is_ready).await.expect("it is ready");
        world
    }

    fn client(&self) -> ServiceClient {
        self.context.client.service(Backup::NOUN)
    }

    /// Starts a backup of a system. Returns its job.
    async fn begin(&self, system: &str) -> Result<Uid, Failure> {
        let request = CreateBackupRequest {
            repository: name("nas"),
            system: name(system),
            keep_ms: None,
            kind: None,
            snapshot: None,
        };
        Ok(self.client().call::<CreateBackup>(request).await?.job.expect("a job"))
    }

    /// Backs up `web`, and waits for the end of the job.
    async fn back_up(&self) -> Result<(), Failure> {
        self.end(self.begin("web").await?).await
    }

    /// Waits for the end of a job.
    async fn end(&self, id: Uid) -> Result<(), Failure> {
        let client = self.client();
        let get = async || {
            let job = client.call::<Get>(JobRequest { id }).await.map_err(|failure| failure.to_string())?.job;
            seen(job, |job| job.state.is_final())
        };
        let job = wait_for_async("the end of the job", LIMIT, get).await.expect("it ends");
        match job.state {
            JobState::Succeeded => Ok(()),
            _ => Err(job.error.expect("an error").to_failure()),
        }
    }
}

#[tokio::test]
async fn each_backup_continues_from_the_newest_state_that_both_sides_have() {
    let world = World::start().await;
    world.back_up().await.expect("a full backup");
    world.back_up().await.expect("an increment");
    let backups = world.fakes.stored();
    let [first, second] = &backups[..] else { panic!("two backups: {backups:?}") };
    assert_eq!(world.fakes.take_parents(), [None, Some(first.id.clone())]);
    assert_eq!(world.fakes.base(), Some(second.state.restore_point));

    world.fakes.fail(Failure::new(Code::ResourceExhausted, "the repository is full"));
    let failure = world.back_up().await.expect_err("it fails");
    assert_eq!(failure.message, "the repository is full");
    assert_eq!(world.fakes.base(), Some(second.state.restore_point), "the next backup starts from the last good one");
    let is_told = async || {
        let status = world.cluster.slot(Kind::Backup, "nas/web", Facet::Status);
        seen(status, |status| status["reason"] == "the repository is full" && status["backups"] == 2)
    };
    wait_for_async("the reason to be reported", LIMIT, is_told).await.expect("reported");

    assert_eq!(world.fakes.prunes(), 1, "others may fit after unused data was deleted");
    world.back_up().await.expect("the repository has space again");
    assert_eq!(world.fakes.take_parents().last(), Some(&Some(second.id.clone())));
    let request = BackupsRequest { repository: name("nas"), system: name("web"), from: None, kind: None };
    let listed = world.client().call::<ListBackups>(request.clone()).await.expect("listed");
    assert_eq!(listed.backups.len(), 3);

    // Its backups can be found although another system has got its name.
    world.cluster.delete(Kind::System, "web");
    world.cluster.declare(Kind::System, "web", json!({"node": "test", "disks": {"root": {"size_bytes": 1 << 20}}}));
    let failure = world.client().call::<ListBackups>(request).await.expect_err("the new one has none");
    let earlier = format!("are in nas/{}:", backups[0].state.system);
    assert!(failure.message.contains(&earlier), "{failure}");
}

#[tokio::test]
async fn a_restore_does_not_wait_for_a_backup_and_a_cancelled_one_does_not_prevent_the_next() {
    let world = World::start().await;
    world.back_up().await.expect("a backup");
    world.fakes.do_not_end();
    let endless = world.begin("db").await.expect("it begins");
    let is_reading = async || if world.fakes.is_reading() { Ok(()) } else { Err("not yet") };
    wait_for_async("the backup to read", LIMIT, is_reading).await.expect("it reads");

    let request = serde_json::from_value(json!({"repository": "nas", "system": "web"})).expect("a request");
    let restore = world.client().call::<RestoreBackup>(request).await.expect("it begins").job.expect("a job");
    world.end(restore).await.expect("restored");

    world.client().call::<Cancel>(JobRequest { id: endless }).await.expect("cancelled");
    assert_eq!(world.end(endless).await.expect_err("cancelled").code, Code::Cancelled);
    let before = world.workers.load(Ordering::Relaxed);
    world.back_up().await.expect("the next backup");
    assert_eq!(world.workers.load(Ordering::Relaxed), before + 1, "the occupied worker was replaced");
}

#[tokio::test]
async fn backups_of_another_cluster_are_marked_and_need_its_id() {
    let world = World::start().await;
    world.back_up().await.expect("a backup");
    let other = Uid::from_u128(0xfeed);
    world.fakes.change(|backups| {
        let mut foreign = backups[0].clone();
        (foreign.id, foreign.state.cluster, foreign.state.system) = ("foreign".to_owned(), other, other);
        foreign.state.taken_ms += 1_000;
        backups.push(foreign);
    });
    world.cluster.delete(Kind::System, "web");
    let delete = async |from: Option<&str>| {
        let request = json!({"repository": "nas", "system": "web", "at": "all", "from": from});
        world.client().call::<DeleteBackup>(serde_json::from_value(request).expect("a request")).await
    };
    delete(None).await.expect("deleted");
    assert_eq!(Vec::from_iter(world.fakes.stored().into_iter().map(|backup| backup.id)), ["foreign"]);
    let failure = delete(None).await.expect_err("only those of the other cluster are left");
    assert!(failure.message.ends_with(&format!("--from {other}")), "{failure}");
    let is_marked =
        async || seen(world.cluster.slot(Kind::Backup, "nas/web", Facet::Status), |it| it["from"] == json!(other));
    wait_for_async("the backups to be marked", LIMIT, is_marked).await.expect("marked");
    delete(Some("feed")).await.expect("deleted");
    assert_eq!(world.fakes.stored(), []);
}

#[tokio::test]
async fn a_backup_from_the_future_does_not_hide_later_ones() {
    let world = World::start().await;
    world.back_up().await.expect("a backup");
    world.fakes.change(|backups| backups[0].state.taken_ms += 25 * 3_600_000);
    world.back_up().await.expect("a backup");
    let last = world.fakes.stored()[1].clone();
    world.fakes.change(|_backups| {});
    let request = BackupsRequest { repository: name("nas"), system: name("web"), from: None, kind: None };
    let listed = world.client().call::<ListBackups>(request).await.expect("listed").backups;
    assert!(listed[0].warning.contains("in the future") && listed[1] == last, "{listed:?}");
    let status = || world.cluster.slot(Kind::Backup, "nas/web", Facet::Status);
    let is_told = async || seen(status(), |status| status["backups"] == 2 && status["taken_ms"] == last.state.taken_ms);
    wait_for_async("the last backup to be reported", LIMIT, is_told).await.expect("reported");
}

#[tokio::test]
async fn backup_reports_excluded_data() {
    let world = World::start().await;
    world.cluster.declare(Kind::Share, "uploads", json!({}));
    world.cluster.change(Kind::System, "web", |spec| spec["shares"] = json!({"uploads": {"read_only": true}}));
    let request =
        CreateBackupRequest { repository: name("nas"), system: name("web"), keep_ms: None, kind: None, snapshot: None };
    let notes = world.client().call::<CreateBackup>(request).await.expect("it begins").notes;
    assert_eq!(notes, ["share uploads is not in this backup: web only reads it"]);
    world.cluster.declare(Kind::System, "proxy", json!({"node": "test"}));
    world.begin("proxy").await.expect("the settings of a system without volumes are stored");
}

#[tokio::test]
async fn a_schedule_reports_its_last_backup_and_its_failure() {
    let world = World::start().await;
    world.cluster.delete(Kind::System, "db");
    world.cluster.declare(Kind::Schedule, "nightly", json!({"systems": "web", "backup": "nas"}));
    let is_stored = async || seen(world.fakes.stored(), |stored| !stored.is_empty());
    let taken_ms = wait_for_async("the scheduled backup", LIMIT, is_stored).await.expect("stored")[0].state.taken_ms;
    // No hub responds here.
    let cancel = async || {
        let jobs = world.client().call::<jobs::List>(Empty {}).await.map_err(|failure| failure.to_string())?.jobs;
        let id = jobs.iter().find(|job| job.object_name == "nas/cluster/config").ok_or("there is no such job")?.id;
        world.client().call::<Cancel>(JobRequest { id }).await.map_err(|failure| failure.to_string())
    };
    wait_for_async("the backup of the configuration", LIMIT, cancel).await.expect("cancelled");
    world.fakes.fail(Failure::unavailable("the server is away"));
    let fails =
        async || seen(world.back_up().await, |done| done.as_ref().is_err_and(|it| it.code == Code::Unavailable));
    wait_for_async("a backup to fail", LIMIT, fails).await.expect("it ends").expect_err("it fails");
    // A change starts the next round at once.
    world.cluster.change(Kind::Schedule, "nightly", |spec| spec["keep"] = json!("3"));
    let is_told = async || {
        let status = world.cluster.slot(Kind::Schedule, "nightly", Facet::Status);
        seen(status, |it| {
            it["taken_ms"] == taken_ms && it["reason"] == "the last backup of web failed: the server is away"
        })
    };
    wait_for_async("the status of the schedule", LIMIT, is_told).await.expect("reported");
}
