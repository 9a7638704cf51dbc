//! Rules for pools: allowed paths, free space, and the reaction to a worker that fails or hangs.

/// Maximum length of a pool's path: the kernel's limit minus the longest path below it.
pub const PATH_BYTES_MAX: usize = 3800;

/// Reason why a path is not allowed for a pool. The caller has to correct it; nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The path is relative.
    #[error("a pool's path is absolute, like /srv/pool, not {0:?}")]
    NotAbsolute(String),
    /// The path is not in its normal form.
    #[error("a pool's path is written without //, ., .., a slash at its end or control characters, not like {0:?}")]
    NotPlain(String),
    /// The path is the root directory.
    #[error("a pool needs a directory of its own, not /")]
    Root,
    /// The path is too long.
    #[error("a pool's path has at most {PATH_BYTES_MAX} bytes")]
    TooLong,
}

/// Checks the path of a pool's directory.
pub fn check_path(path: &str) -> Result<(), PathError> {
    let Some(rest) = path.strip_prefix('/') else { return Err(PathError::NotAbsolute(path.to_owned())) };
    if rest.is_empty() {
        return Err(PathError::Root);
    }
    if path.len() > PATH_BYTES_MAX {
        return Err(PathError::TooLong);
    }
    if path.chars().any(char::is_control) || rest.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(PathError::NotPlain(path.to_owned()));
    }
    Ok(())
}

/// Returns whether two pools would share files: the paths are equal, or one contains the other.
pub fn overlap(one: &str, other: &str) -> bool {
    let below = |upper: &str, lower: &str| {
        lower.strip_prefix(upper).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    below(one, other) || below(other, one)
}

/// Minimum number of free inodes: enough for a few new disks with a snapshot each.
const FILES_FREE_MIN: u64 = 16;

/// Returns whether a file system is almost out of inodes, even if it has free space. Existing disks can still grow. `files` is 0 if the
/// file system has no fixed number of inodes.
pub const fn is_out_of_inodes(files: u64, free: u64) -> bool {
    files > 0 && free < FILES_FREE_MIN
}

/// Returns the used part in percent, rounded up.
pub fn used_percent(whole: u64, free: u64) -> u32 {
    let parts = u128::from(whole - free.min(whole)) * 100;
    u32::try_from(parts.div_ceil(u128::from(whole.max(1)))).unwrap_or(100)
}

/// Returns whether a pool is full, so that no disk may grow. A pool is full when three quarters of the reserve are used, and remains full
/// until the whole reserve is free again.
pub const fn is_full(free: u64, reserve: u64, was_full: bool) -> bool {
    free <= reserve / 4 || (was_full && free < reserve)
}

/// Result of a worker's last scan of its pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The worker answered: the pool is ready.
    Ready,
    /// The worker answered that the pool cannot be used. The pool has failed, and the worker continues.
    Refused,
    /// The worker did not answer in time. The pool has failed, and the worker is replaced.
    Hung,
}

/// Evaluates a worker's answer: `None` for a success, otherwise the code of the failure.
pub const fn judge(failure: Option<acp_base::Code>) -> Verdict {
    use acp_base::Code;
    match failure {
        None => Verdict::Ready,
        Some(Code::DeadlineExceeded | Code::Unavailable | Code::Cancelled) => Verdict::Hung,
        Some(
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::PermissionDenied
            | Code::ApprovalRequired
            | Code::ResourceExhausted
            | Code::Conflict
            | Code::Unimplemented
            | Code::DataLoss
            | Code::Internal,
        ) => Verdict::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_must_be_absolute_and_normalized() {
        assert_eq!(check_path("/srv/pool"), Ok(()));
        assert_eq!(check_path("/"), Err(PathError::Root));
        for relative in ["srv", "", "./x"] {
            assert_eq!(check_path(relative), Err(PathError::NotAbsolute(relative.into())));
        }
        for odd in ["/a/../b", "/a/./b", "/a//b", "/a/", "/a\nb", "//"] {
            assert_eq!(check_path(odd), Err(PathError::NotPlain(odd.into())));
        }
        assert_eq!(check_path(&format!("/{}", "x".repeat(PATH_BYTES_MAX))), Err(PathError::TooLong));
    }

    #[test]
    fn pools_do_not_overlap() {
        assert!(overlap("/srv/a", "/srv/a"));
        assert!(overlap("/srv/a", "/srv/a/b"));
        assert!(overlap("/srv/a/b", "/srv/a"));
        assert!(!overlap("/srv/a", "/srv/ab"));
        assert!(!overlap("/srv/a", "/srv/b"));
    }

    #[test]
    fn a_pool_stays_full_until_its_reserve_is_free_again() {
        assert_eq!(
            [(100, 0), (100, 99), (0, 0), (3, 2)].map(|(whole, free)| used_percent(whole, free)),
            [100, 1, 0, 34]
        );
        let is_full = |free, was_full| is_full(free, 100, was_full);
        assert_eq!([101, 99, 26, 25, 0].map(|free| is_full(free, false)), [false, false, false, true, true]);
        assert_eq!([101, 100, 99, 26].map(|free| is_full(free, true)), [false, false, true, true]);
        assert_eq!(
            [(0, 0), (99, 15), (99, 16)].map(|(files, free)| is_out_of_inodes(files, free)),
            [false, true, false]
        );
    }

    #[test]
    fn only_an_unresponsive_worker_is_replaced() {
        assert_eq!(judge(None), Verdict::Ready);
        for code in acp_base::Code::ALL {
            let silent = matches!(code.name(), "DeadlineExceeded" | "Unavailable" | "Cancelled");
            assert_eq!(judge(Some(code)), if silent { Verdict::Hung } else { Verdict::Refused }, "{code:?}");
        }
    }
}
