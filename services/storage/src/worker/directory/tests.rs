//! Tests of the directory of a pool.

use std::{fs::Permissions, os::unix::fs::PermissionsExt};

use super::*;

#[test]
fn an_inaccessible_parent_directory_of_the_pool_is_named() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (closed, link) = (directory.path().join("closed"), directory.path().join("link"));
    std::fs::create_dir_all(closed.join("pool")).expect("made");
    std::os::unix::fs::symlink(closed.join("pool"), &link).expect("linked");
    std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).expect("opened");
    std::fs::set_permissions(&closed, Permissions::from_mode(0o600)).expect("closed");
    // Root may enter every directory, so a separate thread takes the file system user id of `nobody`.
    let look = std::thread::spawn(move || {
        nix::unistd::setfsuid(nix::unistd::Uid::from_raw(65_534));
        [closed.join("pool"), closed.join("pool/below"), link].map(|path| {
            (
                Root::new(Pool::for_test(path)).open().expect_err("closed").to_string(),
                format!("`chmod a+x {}`", closed.display()),
            )
        })
    });
    for (said, advice) in look.join().expect("looks") {
        assert!(said.contains(&advice), "{said}");
    }
}

#[test]
fn a_damaged_marker_file_is_refused_and_left_alone() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let pool = Pool::for_test(directory.path().join("pool"));
    let (path, uid) = (pool.path.clone(), pool.uid);
    let root = || Root::new(pool.clone());
    root().open().expect("made and marked");
    root().open().expect("marked");
    for text in ["acp-pool 2 whatever", "{\"version\":2}", "?"] {
        std::fs::write(path.join(MARK), text).expect("written");
        let error = root().open().expect_err("not understood");
        let said = error.to_string();
        assert!(matches!(error, WorkerError::Mark { .. }), "{said}");
        assert!(said.contains(&format!("write {uid} into it")), "{said}");
        assert_eq!(std::fs::read_to_string(path.join(MARK)).expect("kept"), text);
    }
    std::fs::write(path.join(MARK), Uid::from_u128(8).to_string()).expect("written");
    assert!(matches!(root().open(), Err(WorkerError::Foreign { .. })));
}
