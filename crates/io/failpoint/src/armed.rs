//! Implements failpoints in debug builds.

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use nix::sys::signal::{Signal, raise};

use crate::InjectedFailure;

static DIR: OnceLock<PathBuf> = OnceLock::new();

pub(crate) fn watch(dir: PathBuf) {
    // Only the first call has an effect.
    drop(DIR.set(dir));
}

pub(crate) fn point(name: &'static str) -> Result<(), InjectedFailure> {
    match DIR.get() {
        Some(dir) => look(dir, name),
        None => Ok(()),
    }
}

fn look(dir: &Path, name: &'static str) -> Result<(), InjectedFailure> {
    if let Ok(mut trace) = fs::File::options().append(true).open(dir.join("trace")) {
        // A line of this length is written atomically. If the trace cannot be written, the test notices missing lines.
        drop(trace.write_all(format!("{name}\n").as_bytes()));
    }
    let fired = dir.join(format!("{name}.fired"));
    // Only the process that has renamed the file executes the action.
    if fs::rename(dir.join(name), &fired).is_err() {
        return Ok(());
    }
    let order = fs::read_to_string(&fired).unwrap_or_default();
    let (action, passes) = order.trim().split_once(' ').unwrap_or((order.trim(), "1"));
    if let Some(left) = passes.parse::<u32>().ok().filter(|passes| *passes > 1) {
        let next = dir.join(format!("{name}.next"));
        // If this fails, the failpoint does not trigger, which the test notices.
        drop(fs::write(&next, format!("{action} {}", left - 1)).and_then(|()| fs::rename(&next, dir.join(name))));
        drop(fs::remove_file(&fired));
        return Ok(());
    }
    match action {
        "kill" => {
            let killed = raise(Signal::SIGKILL);
            unreachable!("a process cannot fail to kill itself: {killed:?}")
        }
        // The signal stops this thread before it continues.
        "stop" => raise(Signal::SIGSTOP).map_err(|_errno| InjectedFailure(name)),
        "errors" => {
            // If this fails, a retry succeeds, which the test notices.
            drop(fs::write(dir.join(name), action));
            Err(InjectedFailure(name))
        }
        _error => Err(InjectedFailure(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failpoint_fires_after_the_configured_number_of_hits() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("a.b.c"), "error 3").expect("written");
        look(dir.path(), "a.b.c").expect("the first time");
        look(dir.path(), "a.b.c").expect("the second time");
        assert!(!dir.path().join("a.b.c.fired").exists());
        look(dir.path(), "a.b.c").expect_err("the third time");
        look(dir.path(), "a.b.c").expect("only once");
        assert!(dir.path().join("a.b.c.fired").exists());
    }

    #[test]
    fn a_failpoint_fires_once_and_hits_are_traced() {
        let dir = tempfile::tempdir().expect("a directory");
        look(dir.path(), "a.b.c").expect("nothing was asked for");
        fs::write(dir.path().join("trace"), "").expect("written");
        fs::write(dir.path().join("a.b.c"), "error").expect("written");
        look(dir.path(), "a.b.other").expect("another point");
        let injected = look(dir.path(), "a.b.c").expect_err("asked for");
        assert_eq!(injected.to_string(), "failpoint a.b.c");
        look(dir.path(), "a.b.c").expect("only once");
        assert!(dir.path().join("a.b.c.fired").exists());
        let trace = fs::read_to_string(dir.path().join("trace")).expect("there");
        assert_eq!(trace, "a.b.other\na.b.c\na.b.c\n");
    }
}
