//! Tests the time limits of a connection.

use std::{io, time::Duration};

use acp_api::parts::{LINGER, WriteTimeoutStream};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::Instant,
};

#[tokio::test(start_paused = true)]
async fn write_times_out_for_a_stalled_reader_but_not_for_a_slow_one() {
    let (ours, mut theirs) = tokio::io::duplex(16);
    let mut ours = WriteTimeoutStream::new(ours, Duration::from_secs(30));
    let slowly = async {
        let mut part = [0; 16];
        for _ in 0..4 {
            tokio::time::advance(Duration::from_secs(20)).await;
            theirs.read_exact(&mut part).await.expect("it is there");
        }
    };
    let (written, ()) = tokio::join!(ours.write_all(&[7; 64]), slowly);
    written.expect("it is read");
    let begun = Instant::now();
    let error = ours.write_all(&[7; 64]).await.expect_err("nobody reads");
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    assert!(begun.elapsed() >= Duration::from_secs(30) && begun.elapsed() < Duration::from_secs(31));
}

#[tokio::test(start_paused = true)]
async fn shutdown_drains_incoming_data_with_a_time_limit() {
    let (ours, mut theirs) = tokio::io::duplex(16);
    let mut ours = WriteTimeoutStream::new(ours, Duration::from_secs(30));
    let begun = Instant::now();
    let (closed, sent) = tokio::join!(ours.shutdown(), async {
        theirs.write_all(&[7; 1000]).await?;
        theirs.shutdown().await
    });
    assert!(closed.is_ok() && sent.is_ok() && begun.elapsed() < LINGER, "{:?}", begun.elapsed());
    let (ours, _silent) = tokio::io::duplex(16);
    WriteTimeoutStream::new(ours, Duration::from_secs(30)).shutdown().await.expect("it ends by itself");
    assert!(begun.elapsed() >= LINGER && begun.elapsed() < 2 * LINGER, "{:?}", begun.elapsed());
}
