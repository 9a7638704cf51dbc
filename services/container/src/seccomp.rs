//! The filter for system calls: Podman's list of allowed ones, without those that lead to rarely reviewed parts of the kernel.

use serde_json::{Value, json};

/// Podman's profile.
pub(crate) const PROFILE: &str = "/usr/share/containers/seccomp.json";

/// System calls that programs of images do not need.
const REFUSED: &str = "add_key bpf delete_module finit_module init_module io_uring_enter io_uring_register io_uring_setup \
    kexec_file_load kexec_load keyctl open_by_handle_at perf_event_open request_key userfaultfd";

/// System calls that only a system container needs. With them, systemd confines its services.
const OF_SYSTEMS: &str =
    "fsconfig fsmount fsopen fspick mount mount_setattr move_mount open_tree pivot_root setns umount umount2 unshare";

/// Flag of `clone` that creates a user namespace. Root in such a namespace has all capabilities over its own network,
/// which gives access to the parts of the kernel that are attacked most.
const NEW_USERS: u32 = 0x1000_0000;

const EPERM: u32 = 1;

/// Tightens a profile. `clone3`, whose flags cannot be inspected, gets its default error: it does not exist. Libraries then
/// use `clone`.
pub(crate) fn tighten(profile: &mut Value, is_system: bool) {
    let refused: Vec<&str> =
        REFUSED.split_whitespace().chain(OF_SYSTEMS.split_whitespace().filter(|_| !is_system)).collect();
    let clones: &[&str] = if is_system { &[] } else { &["clone", "clone3"] };
    let Some(rules) = profile["syscalls"].as_array_mut() else { return };
    for names in rules.iter_mut().filter_map(|rule| rule["names"].as_array_mut()) {
        names.retain(|name| !refused.iter().chain(clones).any(|own| name == own));
    }
    rules.retain(|rule| rule["names"] != json!([]));
    rules.push(json!({ "names": refused, "action": "SCMP_ACT_ERRNO", "errnoRet": EPERM }));
    let flag = |value: u32| json!([{ "index": 0, "value": NEW_USERS, "valueTwo": value, "op": "SCMP_CMP_MASKED_EQ" }]);
    if !is_system {
        rules.extend([
            json!({ "names": ["clone"], "action": "SCMP_ACT_ALLOW", "args": flag(0) }),
            json!({ "names": ["clone"], "action": "SCMP_ACT_ERRNO", "errnoRet": EPERM, "args": flag(NEW_USERS) }),
        ]);
    }
}
