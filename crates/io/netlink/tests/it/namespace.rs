//! Creates a network namespace for a test.

use std::{future::Future, time::Duration};

use acp_dev_wait::{seen, wait_for_async};
use acp_io_netlink::{Link, Netlink};
use nix::sched::{CloneFlags, unshare};

/// Time limit for waits. The kernel acts within milliseconds, but a busy machine may delay the test.
const WAIT_LIMIT: Duration = Duration::from_secs(5);

/// Runs `test` on its own thread in a new network namespace, which is removed afterwards.
pub(crate) fn in_namespace<F: Future<Output = ()>>(test: impl FnOnce(Netlink) -> F + Send + 'static) {
    let body = move || {
        unshare(CloneFlags::CLONE_NEWNET).expect("root may make a network namespace");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let (netlink, driver) = Netlink::open().expect("a netlink socket");
            tokio::select! {
                () = driver.run() => panic!("the driver ended before the test"),
                () = test(netlink) => {}
            }
        });
    };
    std::thread::spawn(body).join().expect("the test failed, see above");
}

/// Returns the link with this name.
pub(crate) async fn link(netlink: &Netlink, name: &str) -> Option<Link> {
    netlink.links().await.expect("links are listed").into_iter().find(|link| link.name == name)
}

/// Waits until the link with this name satisfies the condition.
pub(crate) async fn wait_link(netlink: &Netlink, name: &str, is_wanted: impl Fn(Option<&Link>) -> bool) {
    let look = async || seen(link(netlink, name).await, |link| is_wanted(link.as_ref()));
    wait_for_async(&format!("link {name}"), WAIT_LIMIT, look).await.expect("the kernel acts");
}
