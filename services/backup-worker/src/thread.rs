//! Blocking work.

use tokio::sync::oneshot;

use crate::error::WorkerError;

/// Runs blocking work on its own thread. Unlike the runtime's threads, it does not delay the end of the process: the work
/// may hang in a dead file system.
pub(crate) async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, WorkerError> + Send + 'static,
) -> Result<T, WorkerError> {
    let (done, is_done) = oneshot::channel();
    let run = move || {
        if done.send(work()).is_err() {
            tracing::debug!("nobody waits for the result of this work any more");
        }
    };
    std::thread::Builder::new().name("repository".to_owned()).spawn(run).map_err(WorkerError::io("start a thread"))?;
    is_done.await.map_err(|_dropped| WorkerError::Defect("a thread ended without a result".to_owned()))?
}

/// Does the work for each input on a thread of its own. Returns the results in the same order.
pub(crate) fn in_parallel<I: Send, T: Send>(inputs: Vec<I>, work: impl Fn(I) -> T + Sync) -> Vec<T> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = inputs.into_iter().map(|input| scope.spawn(|| work(input))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
