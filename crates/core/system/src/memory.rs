//! Host memory behind a guest's memory: normal or huge pages, private or shared with the servers of shares.

use acp_base::{ByteSize, Code, Failure};
use acp_wire_model::system::SystemSpec;
use serde_json::{Value, json};

/// Directory in which the kernel counts the huge pages of [`SystemSpec::HUGE_PAGE`].
pub const HUGE_PAGES_DIRECTORY: &str = "/sys/kernel/mm/hugepages/hugepages-2048kB";

/// The huge pages of a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HugePages {
    /// All pages that the host has reserved.
    pub total: ByteSize,
    /// Pages that no process has mapped.
    pub unmapped: ByteSize,
    /// Pages of the systems that run or are starting. A system that is starting has not mapped its pages yet.
    pub committed: ByteSize,
}

impl HugePages {
    /// Returns the pages that are left for another system.
    pub fn available(self) -> ByteSize {
        ByteSize(self.unmapped.0.min(self.total.0.saturating_sub(self.committed.0)))
    }

    /// Returns the pages for all systems together, without those of other programs.
    pub fn for_systems(self) -> ByteSize {
        ByteSize(self.total.0.min(self.unmapped.0.saturating_add(self.committed.0)))
    }

    /// Checks that this much is available.
    ///
    /// # Errors
    /// The host has too few pages. The message has the command that reserves enough.
    pub fn check(self, needed: ByteSize) -> Result<(), Failure> {
        let available = self.available();
        if needed <= available {
            return Ok(());
        }
        let pages = (self.total.0 - available.0 + needed.0).div_ceil(SystemSpec::HUGE_PAGE.0);
        let has = if self.total.0 == 0 { "none".to_owned() } else { format!("{available} of {} left", self.total) };
        let text = format!(
            "it needs {needed} of huge pages, but the host has {has}; set --hugepages=no, or run on the host: echo \
             {pages} >{HUGE_PAGES_DIRECTORY}/nr_hugepages"
        );
        Err(Failure::new(Code::ResourceExhausted, text))
    }
}

/// Returns whether the memory is a file (memfd). Huge pages need that, and so do shares and vhost-user.
pub(crate) fn is_file(spec: &SystemSpec) -> bool {
    spec.vm.hugepages || !spec.shares.is_empty() || spec.has_vhost_user()
}

/// Returns QEMU's object for a part of the memory.
///
/// The kernel sets all huge pages aside when QEMU maps them. Preallocation would only delay the start of a large guest.
pub(crate) fn object(spec: &SystemSpec, id: &str, size: ByteSize) -> Value {
    let kind = if is_file(spec) { "memory-backend-memfd" } else { "memory-backend-ram" };
    let mut object = json!({ "qom-type": kind, "id": id, "size": size.0, "share": is_file(spec) });
    if spec.vm.hugepages {
        object["hugetlb"] = json!(true);
        object["hugetlbsize"] = json!(SystemSpec::HUGE_PAGE.0);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_other_programs_and_of_starting_systems_are_not_available() {
        let mib = ByteSize::mib;
        let with_database = HugePages { total: mib(1000), unmapped: mib(100), committed: mib(600) };
        assert_eq!((with_database.available(), with_database.for_systems()), (mib(100), mib(700)));
        let starting = HugePages { unmapped: mib(1000), ..with_database };
        assert_eq!((starting.available(), starting.for_systems()), (mib(400), mib(1000)));
        assert!(starting.check(mib(400)).is_ok());
        assert!(starting.check(mib(402)).expect_err("one page is missing").message.contains("echo 501 >"));
    }
}
