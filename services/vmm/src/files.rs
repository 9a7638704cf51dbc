//! Reads and writes files of a virtual machine with its guest agent.

use acp_base::{Failure, from_base64, to_base64};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::vmm::TransferFileRequest;
use acp_wire_model::program::{FRAME_BYTES_MAX, Frame};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::agent::Agent;

/// Size of the pieces. Larger ones are no faster, and delay other requests to the agent.
const PIECE_BYTES: usize = 1 << 20;

/// Transfers a file, and sends the result as the last frame.
pub(crate) async fn transfer(agent: Agent, request: TransferFileRequest, mut io: UpgradedStream) {
    let transferred = async {
        let mode = if request.is_upload { "wb" } else { "rb" };
        let handle = agent.ask("guest-file-open", json!({ "path": request.path, "mode": mode })).await?;
        let copied = if request.is_upload {
            write(&agent, &handle, &mut io).await
        } else {
            read(&agent, &handle, &mut io).await
        };
        // Closing the file reports an error of the last buffered write.
        copied.and(agent.ask("guest-file-close", json!({ "handle": handle })).await.map(drop))
    };
    let end = match transferred.await {
        Ok(()) => Frame::Ended(0).encode(),
        Err(failure) => [Frame::Errors(failure.message.into_bytes()).encode(), Frame::Ended(1).encode()].concat(),
    };
    // The caller may have gone. If it is still sending, closing the connection would lose the result.
    if io.write_all(&end).await.and(io.flush().await).is_ok() {
        drop(tokio::io::copy(&mut io, &mut tokio::io::sink()).await);
    }
}

fn lost() -> Failure {
    Failure::unavailable("the connection to the caller was lost")
}

async fn write(agent: &Agent, handle: &Value, io: &mut UpgradedStream) -> Result<(), Failure> {
    let (mut buffer, mut chunk, mut piece) = (Vec::new(), vec![0; FRAME_BYTES_MAX], Vec::new());
    loop {
        let frame = Frame::take(&mut buffer).map_err(|error| Failure::invalid(error.to_string()))?;
        match &frame {
            Some(Frame::Bytes(bytes)) => piece.extend_from_slice(bytes),
            Some(_other) => {}
            None => match io.read(&mut chunk).await {
                Ok(count @ 1..) => buffer.extend_from_slice(&chunk[..count]),
                Ok(0) | Err(_) => return Err(lost()),
            },
        }
        let is_last = frame == Some(Frame::InputEnds);
        if piece.len() >= PIECE_BYTES || (is_last && !piece.is_empty()) {
            let written =
                agent.ask("guest-file-write", json!({ "handle": handle, "buf-b64": to_base64(&piece) })).await?;
            if written["count"] != piece.len() {
                return Err(Failure::precondition(
                    "the guest has written only a part of the file; its disk may be full",
                ));
            }
            piece.clear();
        }
        if is_last {
            return Ok(());
        }
    }
}

async fn read(agent: &Agent, handle: &Value, io: &mut UpgradedStream) -> Result<(), Failure> {
    loop {
        let piece = agent.ask("guest-file-read", json!({ "handle": handle, "count": PIECE_BYTES })).await?;
        let bytes = piece["buf-b64"].as_str().and_then(from_base64);
        let bytes = bytes.ok_or_else(|| Failure::precondition("the guest's agent has sent an invalid answer"))?;
        for part in bytes.chunks(FRAME_BYTES_MAX) {
            io.write_all(&Frame::Bytes(part.to_vec()).encode()).await.map_err(|_closed| lost())?;
        }
        if piece["eof"] == true || bytes.is_empty() {
            return Ok(());
        }
    }
}
