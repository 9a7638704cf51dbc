//! SCSI persistent reservations of the type "write exclusive, all registrants".
//!
//! A node never removes its own key. The reservation would end with the last key, and fenced nodes could write again.

use std::io;

use acp_io_command::Command;

use super::{failure, run, stdout};

const TYPE: &str = "--prout-type=7";
const TYPE_NAME: &str = "Write Exclusive, all registrants";

/// Exit status after a unit attention. A LUN reports each change by another host once, instead of running a command.
const UNIT_ATTENTION: i32 = 6;
const ATTEMPTS_MAX: usize = 8;

/// Registers a key on the paths of a LUN, and reserves the LUN. Returns whether all paths have worked.
pub(super) fn register(paths: &[String], key: &str) -> io::Result<bool> {
    let (new, own) = (format!("--param-sark={key}"), format!("--param-rk={key}"));
    // Without APTPL, a restart of the target would undo each fence.
    let register = |path: &String| {
        persist(path, &["--out", "--register-ignore", &new, "--param-aptpl"]).map(|_output| path.clone())
    };
    let registered: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = paths.iter().map(|path| scope.spawn(|| register(path))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a panic ends the process")).collect()
    });
    let is_complete = registered.iter().all(Result::is_ok);
    let reserved = first_success(registered).and_then(|path| {
        let reserved = persist(&path, &["--out", "--reserve", &own, TYPE]);
        if reserved.is_err() && is_reserved(&path)? { Ok(()) } else { reserved.map(drop) }
    });
    reserved.map(|()| is_complete).map_err(|error| {
        io::Error::other(format!(
            "cannot reserve the LUN, which needs SCSI-3 persistent reservations with APTPL: {error}"
        ))
    })
}

/// Returns whether the LUN is reserved and has this key.
pub(super) fn is_registered(paths: &[String], key: &str) -> io::Result<bool> {
    first_success(paths.iter().map(|path| Ok(is_reserved(path)? && has_key(path, key)?)))
}

/// Removes the key of another session, and aborts its commands.
pub(super) fn preempt(paths: &[String], key: &str, victim: &str) -> io::Result<()> {
    let (own, other) = (format!("--param-rk={key}"), format!("--param-sark={victim}"));
    first_success(paths.iter().map(|path| {
        // The command also fails if the key is already gone, so only the result counts.
        let preempted = persist(path, &["--out", "--preempt-abort", &own, &other, TYPE]);
        if is_reserved(path)? && !has_key(path, victim)? {
            return Ok(());
        }
        preempted.and_then(|_output| failure(format!("the LUN still accepts writes with the key {victim}")))
    }))
}

fn is_reserved(path: &str) -> io::Result<bool> {
    Ok(persist(path, &["--in", "--read-reservation"])?.contains(TYPE_NAME))
}

fn has_key(path: &str, key: &str) -> io::Result<bool> {
    Ok(persist(path, &["--in", "--read-keys"])?.lines().any(|line| line.trim() == key))
}

fn first_success<T>(results: impl IntoIterator<Item = io::Result<T>>) -> io::Result<T> {
    let mut last = failure("the LUN has no working path".to_owned());
    for result in results {
        last = result;
        if last.is_ok() {
            break;
        }
    }
    last
}

fn persist(path: &str, arguments: &[&str]) -> io::Result<String> {
    for _attempt in 0..ATTEMPTS_MAX {
        let output = run(Command::new("sg_persist").arg("--no-inquiry").args(arguments).arg(format!("/dev/{path}")))?;
        if output.status.code() != Some(UNIT_ATTENTION) {
            return stdout("sg_persist", &output);
        }
    }
    failure(format!("/dev/{path} answers each command with a unit attention"))
}
