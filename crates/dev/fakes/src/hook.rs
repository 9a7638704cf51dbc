//! Hook with which a test records, delays or fails the calls to a fake.

use std::{fmt, pin::Pin, sync::Arc};

use acp_base::{Failure, Mutex};
use acp_wire_api::Method;

type Function = dyn Fn(String) -> Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>> + Send + Sync;

/// Function that runs before a call is answered, if the test has set one.
#[derive(Clone, Default)]
pub(crate) struct Hook(Arc<Mutex<Option<Arc<Function>>>>);

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

impl Hook {
    pub(crate) fn set<F>(&self, hook: impl Fn(String) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        *self.0.lock() = Some(Arc::new(move |label| Box::pin(hook(label))));
    }

    /// Runs the function with the label of a call, such as `SpawnUnit qemu`.
    pub(crate) async fn run<M: Method>(&self, detail: &str) -> Result<(), Failure> {
        let Some(hook) = self.0.lock().clone() else { return Ok(()) };
        let method = M::NAME.rsplit('.').next().unwrap_or_default();
        hook(format!("{method} {detail}").trim_end().to_owned()).await
    }
}
