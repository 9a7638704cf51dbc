//! `acpctl support-bundle`: writes the bundle into a file. If the daemons of this node are down, it reads the local files.

use std::{
    fs,
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use acp_base::{Code, Failure};
use acp_client::support_bundle::{CALL_LIMIT, FILE_BYTES_MAX, Part, collect, pack};
use acp_wire_api::host_report::{self, REPORT_LIMIT_S, REPORTS};
use futures_util::future::join_all;
use serde_json::json;

use crate::{
    args::Global,
    private_file::{self, IfExists},
    session::Session,
};

pub(crate) async fn run(global: &Global, file: &Path) -> Result<u8, Failure> {
    let unwritten = |error| Failure::invalid(format!("cannot write {}: {error}", file.display()));
    if file.exists() {
        return Err(Failure::new(Code::AlreadyExists, format!("{} exists: choose another name", file.display())));
    }
    let mut session = Session::open(global).await?;
    let acp = session.acp().timeout(session.timeout().unwrap_or(CALL_LIMIT));
    let is_local = !acp.is_remote() && acp.node().is_none();
    let parts = collect(&acp, async { if is_local { of_this_host().await } else { Vec::new() } }).await?;
    let (archive, missing) = pack(parts).map_err(unwritten)?;
    private_file::write(file, &archive, IfExists::Keep).map_err(unwritten)?;
    let note = if missing == 0 {
        String::new()
    } else {
        format!("; missing.txt in it names {missing} parts that could not be read")
    };
    let sentence = format!("wrote {}, {} KiB{note}", file.display(), archive.len().div_ceil(1_024));
    session
        .out
        .done(&sentence, &json!({ "file": file, "bytes": archive.len(), "missing": missing }))
        .map(|()| crate::DONE)
}

/// Reads the parts of a node without any daemon.
async fn of_this_host() -> Vec<Part> {
    let failed = |error: io::Error| Failure::unavailable(error.to_string());
    let mut parts = join_all(REPORTS.map(async |(name, words)| {
        let mut command = tokio::process::Command::new(words[0]);
        let output = command.args(&words[1..]).stdin(Stdio::null()).kill_on_drop(true).output();
        let output = tokio::time::timeout(Duration::from_secs(REPORT_LIMIT_S), output).await;
        let text = output.unwrap_or_else(|late| Err(late.into())).map_err(failed).and_then(|output| {
            let [text, reason] =
                [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            if text.is_empty() && !output.status.success() {
                Err(Failure::unavailable(reason.trim()))
            } else {
                Ok(text)
            }
        });
        (name.to_owned(), text)
    }))
    .await;
    let directory = std::env::var_os("ACP_LOG_DIR").map_or_else(|| PathBuf::from("/var/log/acp"), PathBuf::from);
    match fs::read_dir(directory) {
        Ok(entries) => {
            for entry in entries.flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                if name.strip_suffix(".log").is_some_and(host_report::is_reported) {
                    parts.push((format!("logs/{name}"), read_end(&entry.path()).map_err(failed)));
                }
            }
        }
        Err(error) => parts.push(("logs".to_owned(), Err(failed(error)))),
    }
    parts
}

fn read_end(path: &Path) -> io::Result<String> {
    let (mut file, mut bytes) = (acp_io_platform::open_plain(path)?, Vec::new());
    file.seek(io::SeekFrom::Start(file.metadata()?.len().saturating_sub(FILE_BYTES_MAX as u64)))?;
    file.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
