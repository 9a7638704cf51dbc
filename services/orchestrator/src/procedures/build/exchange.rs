//! The connection to a builder: the context goes there, and the log and the image come back. Neither is trusted.

use std::{collections::VecDeque, fs::File, io, time::Duration};

use acp_base::{Code, Failure};
use acp_wire_api::vmm::AttachProgram;
use acp_wire_model::program::{FRAME_BYTES_MAX, Frame, Program};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};

use super::Build;
use crate::{
    calls::StepCalls,
    uploads::{Upload, ensure_room},
};

/// Time limit of a build.
const BUILD_MAX: Duration = Duration::from_secs(6 * 3600);

/// Number of lines of the log that are kept, and their maximum length. Jobs are small objects.
const LINES_MAX: usize = 20;
const LINE_BYTES_MAX: usize = 160;

/// Runs the build. Returns the archive of the image.
pub(super) async fn build(calls: &StepCalls<'_>, build: &Build) -> Result<File, Failure> {
    let (builder, upload) =
        (calls.system(build.builder).await?, Upload::named(calls.uploads, &build.upload, build.file_bytes)?);
    let program = Program { build: Some(build.order.clone()), ..Program::default() };
    let (_empty, stream) =
        builder.home.systems().monitor(&builder.name).await?.upgrade::<AttachProgram>(program).await?;
    let ((from, mut to), context) = (tokio::io::split(stream), upload.for_reader()?);
    let sending = async {
        // A builder that has failed reads no more, and says why.
        drop(send(context, &mut to).await);
        std::future::pending().await
    };
    let mut log = Log::default();
    let late = |_elapsed| Failure::new(Code::DeadlineExceeded, "it has not ended within 6 hours");
    let (status, image) = tokio::select! {
        never = sending => never,
        ended = timeout(BUILD_MAX, receive(calls, from, &upload, &mut log)) => ended.map_err(late)??,
    };
    if status == 0 {
        return Ok(image);
    }
    let hint = build
        .newer_syntax
        .map(|line| format!("line {line} cannot work on a node with Debian 12; there, import the image instead; "));
    Err(Failure::precondition(format!("{}its log ends with:\n{}", hint.unwrap_or_default(), log.tail())))
}

async fn send(context: File, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let (mut context, mut chunk) = (tokio::fs::File::from_std(context), vec![0; FRAME_BYTES_MAX]);
    while let count @ 1.. = context.read(&mut chunk).await? {
        to.write_all(&Frame::Bytes(chunk[..count].to_vec()).encode()).await?;
    }
    to.write_all(&Frame::InputEnds.encode()).await?;
    to.flush().await
}

/// Receives frames until the last one. Returns the exit status and the output.
async fn receive(
    calls: &StepCalls<'_>,
    mut from: impl AsyncRead + Unpin,
    upload: &Upload,
    log: &mut Log,
) -> Result<(u8, File), Failure> {
    let unwritable = |error: io::Error| Failure::unavailable(format!("its result cannot be stored: {error}"));
    let (mut image, mut buffer, mut chunk) =
        (tokio::fs::File::from_std(upload.new_file()?), Vec::new(), vec![0; 16 * FRAME_BYTES_MAX]);
    while let Ok(count @ 1..) = from.read(&mut chunk).await {
        buffer.extend_from_slice(&chunk[..count]);
        let mut output = Vec::new();
        while let Some(frame) = Frame::take(&mut buffer).map_err(|error| Failure::internal(error.to_string()))? {
            match frame {
                Frame::Bytes(bytes) => output.extend(bytes),
                Frame::Errors(bytes) => log.add(&bytes).into_iter().for_each(|step| calls.run.job.step(&step, None)),
                Frame::Ended(status) => {
                    image.write_all(&output).await.and(image.flush().await).map_err(unwritable)?;
                    return Ok((status, image.into_std().await));
                }
                Frame::InputEnds | Frame::Size(_) => {}
            }
        }
        ensure_room(&upload.directory, 0)?;
        image.write_all(&output).await.map_err(unwritable)?;
    }
    let text = "its builder has ended; it was stopped, or has needed more than half of the node's memory";
    Err(Failure::precondition(format!("{text}; its log ends with:\n{}", log.tail())))
}

/// The end of the log of a build.
#[derive(Debug, Default)]
struct Log {
    lines: VecDeque<String>,
    open_line: Vec<u8>,
}

impl Log {
    /// Adds output. Returns its last line that announces a step.
    fn add(&mut self, bytes: &[u8]) -> Option<String> {
        let mut step = None;
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.open_line.extend(part.iter().take(LINE_BYTES_MAX.saturating_sub(self.open_line.len())));
            if part.ends_with(b"\n") {
                let line = String::from_utf8_lossy(&std::mem::take(&mut self.open_line))
                    .trim_end()
                    .replace(char::is_control, " ");
                if line.starts_with("STEP ") || (line.starts_with('[') && line.contains("] STEP ")) {
                    step = Some(line.clone());
                }
                self.lines.push_back(line);
                self.lines.drain(..self.lines.len().saturating_sub(LINES_MAX));
            }
        }
        step
    }

    fn tail(&self) -> String {
        self.lines.iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_keeps_its_last_lines_without_control_characters() {
        let mut log = Log::default();
        assert_eq!(
            (log.add(b"[1/2] STEP 1/3: FR"), log.add(b"OM a\nx\n").as_deref()),
            (None, Some("[1/2] STEP 1/3: FROM a"))
        );
        log.add("y\n".repeat(99).as_bytes());
        log.add(format!("\x1b{}\n", "z".repeat(999)).as_bytes());
        assert_eq!(
            (log.lines.len(), log.lines.back()),
            (LINES_MAX, Some(&format!(" {}", "z".repeat(LINE_BYTES_MAX - 1))))
        );
    }
}
