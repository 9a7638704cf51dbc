//! Detects changes of the nftables ruleset without running `nft`.

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink::NETFILTER, recv, send, socket_with,
};

/// Message types of the subsystem `NFNL_SUBSYS_NFTABLES`: `NFT_MSG_GETGEN`, and its reply `NFT_MSG_NEWGEN`.
const GET_GENERATION: u16 = 0x0a10;
const NEW_GENERATION: u16 = 0x0a0f;

/// Returns the generation of the nftables ruleset in the thread's network namespace. The kernel increments it with each
/// transaction, but not when packets update counters or sets.
///
/// Returns `None` if the kernel has no nftables or the caller lacks `CAP_NET_ADMIN`. Does not block.
pub fn ruleset_generation() -> Option<u32> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(NETFILTER)).ok()?;
    // `struct nlmsghdr` with the length, the type and `NLM_F_REQUEST`, then an empty `struct nfgenmsg`.
    let request = [&20u32.to_ne_bytes()[..], &GET_GENERATION.to_ne_bytes(), &1u16.to_ne_bytes(), &[0; 12]].concat();
    send(&socket, &request, SendFlags::DONTWAIT).ok()?;
    // The same headers, then the attribute `NFTA_GEN_ID`.
    let mut reply = [0; 28];
    recv(&socket, &mut reply, RecvFlags::DONTWAIT).ok()?;
    let [.., a, b, c, d] = reply;
    (reply[4..6] == NEW_GENERATION.to_ne_bytes()).then_some(u32::from_be_bytes([a, b, c, d]))
}
