//! Runs the unit `import@`, which reads an uploaded file. Its output depends on that file, so it is not trusted.

use std::{fs::File, io, os::fd::OwnedFd, sync::Arc, time::Duration};

use acp_base::{Code, Failure};
use acp_core_import::reader::{Conversion, GuestOrder, ReaderMessage, ReaderOrder, Survey};
use acp_io_daemon::Context;
use acp_io_jobs::JobHandle;
use acp_io_rpc::{Unit, socket_pair};
use acp_wire_api::{framework::SpawnUnitRequest, orchestrator::import::ImportMachineRequest};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    sync::{Mutex, OwnedMutexGuard},
    time::{interval, timeout},
};

use crate::uploads::{Upload, Uploads, ensure_room};

/// Instances of the unit. A plan does not wait for a conversion.
const PLAN: &str = "plan";
const CONVERT: &str = "convert";

/// Time limits for a survey and for a conversion, including the wait for those of other callers.
const SURVEY_LIMIT: Duration = Duration::from_secs(25);
const CONVERT_LIMIT: Duration = Duration::from_secs(48 * 3600);

/// Maximum size of all output of the unit.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// Interval in which the free space is checked. A small file can unpack to any size.
const ROOM_PERIOD: Duration = Duration::from_millis(250);

/// Reads the description, and the headers of the disks if the upload is complete.
pub(super) async fn survey(
    uploads: &Uploads,
    request: &ImportMachineRequest,
    upload: &Upload,
) -> Result<Survey, Failure> {
    let surveyed = async {
        let reader = Reader::take(uploads, PLAN, &uploads.surveying).await;
        reader.run(&order(request, upload, None), upload, &[], |_step| {}).await
    };
    match timeout(SURVEY_LIMIT, surveyed).await {
        Ok(Ok(ReaderMessage::Surveyed(survey))) => Ok(survey),
        other => Err(unexpected(other.ok(), SURVEY_LIMIT)),
    }
}

/// Converts `count` disks. Returns their qcow2 files.
pub(super) async fn convert(
    uploads: &Uploads,
    job: &JobHandle,
    request: &ImportMachineRequest,
    upload: &Upload,
    guest: GuestOrder,
    count: usize,
) -> Result<(Conversion, Vec<File>), Failure> {
    let files = (0..count).map(|_index| upload.new_file()).collect::<Result<Vec<_>, _>>()?;
    let converted = async {
        job.step("waiting for another import", None);
        let reader = Reader::take(uploads, CONVERT, &uploads.converting).await;
        reader.run(&order(request, upload, Some(guest)), upload, &files, |step| job.step(step, None)).await
    };
    match timeout(CONVERT_LIMIT, converted).await {
        Ok(Ok(ReaderMessage::Converted(conversion))) => Ok((conversion, files)),
        other => Err(unexpected(other.ok(), CONVERT_LIMIT)),
    }
}

/// Stops a conversion that an earlier process of this service has started. Nobody checks the free space for it any more.
pub(crate) async fn stop_conversion(uploads: Uploads) {
    drop(Reader::take(&uploads, CONVERT, &uploads.converting).await);
}

fn order(request: &ImportMachineRequest, upload: &Upload, convert: Option<GuestOrder>) -> ReaderOrder {
    let (file_name, without_disks) = (request.file_name.clone(), request.options.without_disks.clone());
    ReaderOrder {
        file_name,
        is_complete: upload.is_complete(),
        only: request.options.machine.clone(),
        without_disks,
        convert,
    }
}

/// Returns the failure for any other result than the expected one. `None` means that the time limit has passed.
fn unexpected(result: Option<Result<ReaderMessage, Failure>>, limit: Duration) -> Failure {
    match result {
        Some(Err(failure)) => failure,
        Some(Ok(ReaderMessage::Failed(error))) => error.to_failure(),
        Some(Ok(_other)) => Failure::internal("the reader has sent an unexpected result"),
        None => {
            Failure::new(Code::DeadlineExceeded, format!("it was not read within {} s; try again", limit.as_secs()))
        }
    }
}

/// The exclusive use of a unit. The unit is stopped when this value is dropped.
struct Reader {
    context: Context,
    instance: &'static str,
    turn: Option<OwnedMutexGuard<()>>,
}

impl Reader {
    async fn take(uploads: &Uploads, instance: &'static str, turns: &Arc<Mutex<()>>) -> Self {
        Self { context: uploads.context.clone(), instance, turn: Some(Arc::clone(turns).lock_owned().await) }
    }

    fn unit(&self) -> Unit {
        Unit::new(&self.context.client, "import", self.instance)
    }

    /// Runs the unit, and returns its last message.
    async fn run(
        &self,
        order: &ReaderOrder,
        upload: &Upload,
        disks: &[File],
        on_step: impl Fn(&str),
    ) -> Result<ReaderMessage, Failure> {
        let broken = |error: io::Error| {
            Failure::unavailable(format!(
                "its reader has failed: {error}; see: acpctl service log import@{}",
                self.instance
            ))
        };
        let (near, far) = socket_pair()?;
        let mut request =
            SpawnUnitRequest { fds: vec!["channel".to_owned(), "file".to_owned()], ..SpawnUnitRequest::default() };
        let mut fds: Vec<OwnedFd> = vec![far, upload.for_reader()?.into()];
        for (index, disk) in disks.iter().enumerate() {
            request.fds.push(format!("disk{index}"));
            request.arguments.push(format!("/proc/self/fd/{{fd:disk{index}}}"));
            fds.push(disk.try_clone().map_err(broken)?.into());
        }
        request
            .devices
            .extend(order.convert.as_ref().filter(|guest| guest.has_kvm).map(|_guest| "/dev/kvm".to_owned()));
        self.unit().remove().await?;
        self.unit().spawn_fds(request, fds).await?;
        let mut channel = BufReader::new(near);
        let line = serde_json::to_string(order).map_err(|error| broken(error.into()))? + "\n";
        channel.write_all(line.as_bytes()).await.map_err(broken)?;
        let (mut lines, mut checks) = (channel.take(OUTPUT_BYTES_MAX).lines(), interval(ROOM_PERIOD));
        loop {
            tokio::select! {
                _time = checks.tick() => ensure_room(&upload.directory, 0)?,
                line = lines.next_line() => {
                    let line = line.and_then(|line| line.ok_or_else(|| io::Error::other("it has ended"))).map_err(broken)?;
                    match serde_json::from_str(&line).map_err(|error| broken(error.into()))? {
                        ReaderMessage::Step(step) => on_step(&step.chars().filter(|c| !c.is_control()).take(80).collect::<String>()),
                        last => return Ok(last),
                    }
                }
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let (unit, turn) = (self.unit(), self.turn.take());
        self.context.spawn("end of a reader", async move {
            if let Err(failure) = unit.remove().await {
                tracing::info!(%failure, "cannot stop the reader of an import; the next import does it");
            }
            drop(turn);
        });
    }
}
