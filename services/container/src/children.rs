//! All processes that this one has started or adopted.
//!
//! This process adopts all orphans of the container, and has to reap each of them. The container's first process does
//! not end before all others in its namespace are reaped. So one thread waits for all children. No other code may wait
//! for a child, not even through the standard library: this module returns how a process has ended.
//!
//! **Invariant**: a process is registered before its end can be reaped, so no end is lost or assigned to a later
//! process with the same pid.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read as _},
    process::{Child, Command, Stdio},
    sync::{Condvar, Mutex, MutexGuard, Once, PoisonError},
    thread,
};

use rustix::{
    io::Errno,
    process::{Pid, WaitId, WaitIdOptions, WaitOptions, waitid},
};

#[derive(Debug, Default)]
struct Children {
    /// Processes for whose end a caller waits.
    awaited: BTreeSet<i32>,
    /// Exit statuses of these processes, and of all others while a program is starting a process that is registered
    /// later.
    ended: BTreeMap<i32, u8>,
    /// Number of programs that will leave a process behind and have not registered it yet.
    leaving: usize,
}

static CHILDREN: Mutex<Children> =
    Mutex::new(Children { awaited: BTreeSet::new(), ended: BTreeMap::new(), leaving: 0 });
static CHANGED: Condvar = Condvar::new();

fn children() -> MutexGuard<'static, Children> {
    CHILDREN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reaps ended children, in a separate thread.
pub(crate) fn reap() {
    static BEGUN: Once = Once::new();
    BEGUN.call_once(|| {
        thread::spawn(|| {
            loop {
                // No process can be started while ended ones are reaped, because the standard library itself reaps a
                // process whose program does not exist.
                match waitid(WaitId::All, WaitIdOptions::EXITED | WaitIdOptions::NOWAIT) {
                    Err(Errno::CHILD) => await_child(),
                    _ended => take_ended(),
                }
            }
        });
    });
}

/// Waits until this process starts the next child. Without children, there can be no new orphans either.
fn await_child() {
    let children = children();
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
    if matches!(waitid(WaitId::All, options), Err(Errno::CHILD)) {
        drop(CHANGED.wait(children));
    }
}

fn take_ended() {
    let mut children = children();
    while let Ok(Some((pid, end))) = rustix::process::wait(WaitOptions::NOHANG) {
        let status = end.exit_status().or_else(|| end.terminating_signal().map(|signal| 128 + signal));
        let status = status.and_then(|status| u8::try_from(status).ok()).unwrap_or(u8::MAX);
        let pid = pid.as_raw_nonzero().get();
        if children.leaving > 0 || children.awaited.contains(&pid) {
            children.ended.insert(pid, status);
        }
    }
    CHANGED.notify_all();
}

/// Starts a program. [`wait`] returns how it ends.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    let mut children = children();
    let child = command.spawn()?;
    children.awaited.insert(Pid::from_child(&child).as_raw_nonzero().get());
    CHANGED.notify_all();
    Ok(child)
}

/// Waits for the end of a process. Returns its exit status, or 128 plus the signal, as a shell does.
pub(crate) fn wait(pid: Pid) -> u8 {
    let pid = pid.as_raw_nonzero().get();
    let is_running = |children: &mut Children| !children.ended.contains_key(&pid);
    let mut children = CHANGED.wait_while(children(), is_running).unwrap_or_else(PoisonError::into_inner);
    children.awaited.remove(&pid);
    children.ended.remove(&pid).unwrap_or(u8::MAX)
}

/// Runs a program whose input is ready. Returns its exit status and its error output.
pub(crate) fn run(mut command: Command) -> io::Result<(u8, String)> {
    let mut child = spawn(command.stdout(Stdio::null()).stderr(Stdio::piped()))?;
    let mut said = Vec::new();
    let _read = child.stderr.take().map(|mut stderr| stderr.read_to_end(&mut said));
    let status = wait(Pid::from_child(&child));
    Ok((status, String::from_utf8_lossy(&said).into_owned()))
}

/// Runs a program, and returns the last line of its errors if it fails.
pub(crate) fn check(command: Command) -> io::Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let (status, said) = run(command).map_err(|error| io::Error::other(format!("{program}: {error}")))?;
    let said = said.lines().last().unwrap_or_default().trim();
    if status == 0 { Ok(()) } else { Err(io::Error::other(format!("{program}: {said}"))) }
}

/// While this value exists, a program may leave a process behind that is registered later.
#[derive(Debug)]
pub(crate) struct OrphanGuard(());

impl OrphanGuard {
    pub(crate) fn begin() -> Self {
        children().leaving += 1;
        Self(())
    }

    /// Registers the process. [`wait`] returns how it ends.
    pub(crate) fn name(&self, pid: Pid) {
        children().awaited.insert(pid.as_raw_nonzero().get());
    }
}

impl Drop for OrphanGuard {
    fn drop(&mut self) {
        let mut children = children();
        children.leaving -= 1;
        if children.leaving == 0 {
            let Children { awaited, ended, .. } = &mut *children;
            ended.retain(|pid, _status| awaited.contains(pid));
        }
    }
}

#[cfg(test)]
mod tests {
    use acp_dev_wait::wait_for;
    use rustix::process::{getpid, set_child_subreaper};

    use super::*;

    #[test]
    fn orphaned_processes_are_reaped() {
        set_child_subreaper(Some(getpid())).expect("everybody may");
        reap();
        let sh = |text: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", text]);
            command
        };
        // The program leaves a process behind that ends later, as an orphan.
        let leaving = OrphanGuard::begin();
        let (status, pid) = run(sh("sleep 0.2 2>&- & echo $! >&2; exit 7")).expect("there is a shell");
        let pid = Pid::from_raw(pid.trim().parse().expect("a number")).expect("not 0");
        leaving.name(pid);
        drop(leaving);
        assert_eq!((status, wait(pid)), (7, 0));
        let (status, pid) = run(sh("sleep 0.2 2>&- & echo $! >&2; kill -9 $$")).expect("there is a shell");
        assert_eq!(status, 128 + 9);
        let entry = format!("/proc/{}", pid.trim());
        wait_for("a process that nobody waits for to be gone", std::time::Duration::from_secs(10), || {
            if std::path::Path::new(&entry).exists() { Err("it is there") } else { Ok(()) }
        })
        .expect("it was reaped");
        let pid: i32 = pid.trim().parse().expect("a number");
        assert!(!children().ended.contains_key(&pid), "nobody asks for it");
        spawn(&mut Command::new("/nowhere/at/all")).expect_err("there is no such program");
    }
}
