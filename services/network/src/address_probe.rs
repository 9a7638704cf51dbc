//! Checks whether another host uses the static address of a guest (RFC 5227). The probe is sent through the guest's tap, before
//! QEMU gets it.

use std::{net::Ipv4Addr, os::fd::OwnedFd, time::Duration};

use acp_base::{Code, Failure};
use acp_core_network::Mac;
use acp_io_rpc::Backoff;
use acp_wire_api::network::OpenTapReply;

/// Number of probes, and the time to wait after each. Hosts on a local network answer within milliseconds.
const PROBES: u32 = 4;
const ANSWER_TIME: Duration = Duration::from_millis(100);

/// Size of the `virtio_net_hdr` in front of each frame.
const HEADER_BYTES: usize = 10;

/// Maximum number of frames that are read after a probe: more than the queue of a tap holds.
const FRAMES_MAX: usize = 2_048;

/// EtherType of ARP, and the types and lengths of its addresses for IPv4 over Ethernet.
const ARP: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];

/// Refuses an address for which another host answers.
pub(crate) async fn check(reply: &OpenTapReply, queues: &[OwnedFd]) -> Result<(), Failure> {
    let address = reply.guest.link.address.as_deref().and_then(|text| text.split('/').next()?.parse::<Ipv4Addr>().ok());
    let (Some(address), Ok(Mac(own)), Some(tap)) = (address, reply.mac.parse(), queues.first()) else { return Ok(()) };
    let probe = [&[0; HEADER_BYTES][..], &probe(Mac(own), address)].concat();
    let mut pause = Backoff::new(ANSWER_TIME, ANSWER_TIME);
    for _probe in 0..PROBES {
        // The directory of a vhost-user interface carries no frames.
        if rustix::io::write(tap, &probe).is_err() {
            return Ok(());
        }
        pause.wait().await;
        if let Some(other) = queues.iter().find_map(|queue| other_user(queue, address, Mac(own))) {
            let text = format!(
                "address {address} is already used by the host with the MAC address {other}; choose another address"
            );
            return Err(Failure::new(Code::AlreadyExists, text));
        }
    }
    Ok(())
}

fn other_user(queue: &OwnedFd, address: Ipv4Addr, own: Mac) -> Option<Mac> {
    let mut buffer = [0; 128];
    (0..FRAMES_MAX)
        .map_while(|_frame| {
            let length = rustix::io::read(queue, &mut buffer).ok()?;
            Some(user_of(buffer.get(HEADER_BYTES..length).unwrap_or_default(), address).filter(|user| *user != own))
        })
        .find_map(|sender| sender)
}

/// Returns the Ethernet frame that asks who has an address, without claiming one.
pub(crate) fn probe(Mac(sender): Mac, address: Ipv4Addr) -> Vec<u8> {
    [&[0xff; 6][..], &sender, &ARP, &[0, 1], &sender, &[0; 10], &address.octets()].concat()
}

/// Returns the sender of an Ethernet frame that claims this address.
pub(crate) fn user_of(frame: &[u8], address: Ipv4Addr) -> Option<Mac> {
    let is_claim = *frame.get(28..32)? == address.octets() && frame[12..20] == ARP;
    frame[22..28].try_into().ok().map(Mac).filter(|_| is_claim)
}
