//! The filter for system calls: Podman's list of allowed ones, without those that lead to rarely reviewed parts of the kernel.

use serde_json::{Value, json};

/// Podman's profile.
pub(crate) const PROFILE: &str = "/usr/share/containers/seccomp.json";

/// System calls that programs of images do not need.
const REFUSED: &str = "add_key bpf delete_module finit_module fsconfig fsmount fsopen fspick init_module io_uring_enter \
    io_uring_register io_uring_setup kexec_file_load kexec_load keyctl mount mount_setattr move_mount open_by_handle_at open_tree \
    perf_event_open pivot_root request_key setns umount umount2 unshare userfaultfd";

/// Flag of `clone` that creates a user namespace. Root in such a namespace has all capabilities over its own network,
/// which gives access to the parts of the kernel that are attacked most.
const NEW_USERS: u32 = 0x1000_0000;

const EPERM: u32 = 1;

/// Tightens a profile. `clone3`, whose flags cannot be inspected, gets its default error: it does not exist. Libraries then
/// use `clone`.
pub(crate) fn tighten(profile: &mut Value) {
    let refused: Vec<&str> = REFUSED.split_whitespace().collect();
    let Some(rules) = profile["syscalls"].as_array_mut() else { return };
    for names in rules.iter_mut().filter_map(|rule| rule["names"].as_array_mut()) {
        names.retain(|name| !refused.iter().chain(&["clone", "clone3"]).any(|own| name == own));
    }
    rules.retain(|rule| rule["names"] != json!([]));
    let flag = |value: u32| json!([{ "index": 0, "value": NEW_USERS, "valueTwo": value, "op": "SCMP_CMP_MASKED_EQ" }]);
    rules.extend([
        json!({ "names": refused, "action": "SCMP_ACT_ERRNO", "errnoRet": EPERM }),
        json!({ "names": ["clone"], "action": "SCMP_ACT_ALLOW", "args": flag(0) }),
        json!({ "names": ["clone"], "action": "SCMP_ACT_ERRNO", "errnoRet": EPERM, "args": flag(NEW_USERS) }),
    ]);
}
