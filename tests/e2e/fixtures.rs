//! Nodes and labs for cases, and the steps before and after each case.

pub(crate) mod cluster;
pub(crate) mod failpoints;
pub(crate) mod five;
pub(crate) mod host;
pub(crate) mod random;
pub(crate) mod routed;
pub(crate) mod world;

use std::{
    cell::Cell,
    hash::{BuildHasher as _, RandomState},
    panic::{self, AssertUnwindSafe},
    path::PathBuf,
    sync::{
        Condvar, Mutex,
        atomic::{AtomicU32, Ordering},
    },
};

use acp_dev_fixtures::{host::needs_root, image, packages, recipe};
use anyhow::{Context as _, Result, anyhow, ensure};

thread_local! {
    /// Name of the case that runs in this thread.
    static CASE: Cell<&'static str> = const { Cell::new("") };
}

/// Environment of one case.
pub(crate) trait Fixture: Sized {
    /// Starts the environment.
    fn start() -> Result<Self>;

    /// Waits until a case can use the environment.
    fn wait_ready(&self) -> Result<()> {
        Ok(())
    }

    /// Stops the environment, and checks that nothing is left.
    fn end(self) -> Result<()>;

    /// Keeps the data for the analysis of a failed case, and returns the most important part.
    fn evidence(&self, case: &str) -> String;
}

/// Function with one fixture as its parameter, or with none.
pub(crate) trait Case<Parameters> {
    /// Starts the fixture, if any, and calls the function.
    fn run(self) -> Result<()>;
}

impl<C: FnOnce() -> Result<()>> Case<()> for C {
    fn run(self) -> Result<()> {
        self()
    }
}

impl<F: Fixture, C: FnOnce(&F) -> Result<()>> Case<(F,)> for C {
    fn run(self) -> Result<()> {
        run_in(F::start()?, self)
    }
}

/// Provides what every case needs and these further packages, and runs the case. `path` begins with the crate's name.
pub(crate) fn run<Parameters>(path: &'static str, needs: &[&[&str]], case: impl Case<Parameters>) -> Result<()> {
    CASE.set(path.split_once("::").map_or(path, |(_crate, name)| name));
    needs_root("an end-to-end test (namespaces, cgroups, users)")?;
    let program = world::programs().join("acp");
    ensure!(program.exists(), "{} is missing; `cargo xtask test` builds it", program.display());
    packages::ensure(&[packages::NODE, packages::FEATURES, packages::TESTS].concat())?;
    if !needs.is_empty() {
        packages::ensure(&needs.concat())?;
    }
    if !image::path().exists() {
        packages::ensure(packages::IMAGE)?;
        image::step()?;
    }
    let _slot = Slot::take();
    case.run()
}

/// Permission to run a case. `cargo test` runs many as threads of one process, and has no limit for some of its tests.
struct Slot;

static FREE_SLOTS: (Mutex<u8>, Condvar) = (Mutex::new(2), Condvar::new());

impl Slot {
    fn take() -> Self {
        let (free, released) = &FREE_SLOTS;
        let free = released.wait_while(free.lock().expect("no thread panics with it"), |free| *free == 0);
        *free.expect("no thread panics with it") -= 1;
        Self
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        *FREE_SLOTS.0.lock().expect("no thread panics with it") += 1;
        FREE_SLOTS.1.notify_one();
    }
}

/// Runs a case in a fixture, and takes that down afterwards, also after a panic. Keeps the logs if the case fails.
pub(crate) fn run_in<F: Fixture>(fixture: F, case: impl FnOnce(&F) -> Result<()>) -> Result<()> {
    let result = panic::catch_unwind(AssertUnwindSafe(|| fixture.wait_ready().and_then(|()| case(&fixture))));
    let Err(error) = result.unwrap_or_else(|_printed| Err(anyhow!("the case has panicked"))) else {
        return fixture.end().context("the case has left something behind");
    };
    eprintln!("{}", fixture.evidence(case_name()));
    // A panic of the clean-up has been printed, and must not hide the error.
    if let Ok(Err(remains)) = panic::catch_unwind(AssertUnwindSafe(|| fixture.end())) {
        eprintln!("after the failure: {remains:#}");
    }
    Err(error)
}

/// Returns the name of the running case. Only the thread of the test knows it.
pub(crate) fn case_name() -> &'static str {
    CASE.get()
}

/// Returns a name that no other case on this machine uses.
pub(crate) fn unique_name(purpose: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("acp-{purpose}-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// Returns a path for a temporary directory. It is short, because sockets are created below it. `cargo xtask test`
/// recognises the name, and removes the directories of killed tests.
pub(crate) fn unique_path(purpose: &str) -> PathBuf {
    PathBuf::from("/tmp").join(unique_name(&format!("t-{purpose}")))
}

/// Returns the path of a file of a recipe in `tests/fixtures`, and builds that first if necessary.
pub(crate) fn recipe_file(name: &str, file: &str) -> Result<String> {
    Ok(recipe::build(name)?.join(file).display().to_string())
}

/// Returns the factor for the rounds and durations of slow cases.
pub(crate) fn times() -> Result<u32> {
    std::env::var("ACP_TIMES").map_or(Ok(1), |text| text.parse()).context("ACP_TIMES is not a whole number")
}

/// Returns the seed for a case's random decisions, and prints the command that repeats them.
pub(crate) fn seed() -> Result<u64> {
    let seed = match std::env::var("ACP_SEED") {
        Ok(text) => text.parse().context("ACP_SEED is not a whole number")?,
        Err(_unset) => RandomState::new().hash_one(0),
    };
    eprintln!("to repeat: cargo xtask test --all --seed {seed} --times {} {}", times()?, case_name());
    Ok(seed)
}
