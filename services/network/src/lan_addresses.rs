//! Chooses the addresses at which a client may connect to a guest on a physical network.
//!
//! **Invariant**: a guest can claim any address, and so lead another user's `ssh` or Ansible to a foreign host. An observed address
//! therefore counts only if it is in the subnet of the network, and only the guest answers for it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    os::fd::AsRawFd as _,
    time::Duration,
};

use acp_core_network::Mac;
use acp_wire_model::{network::NetworkSpec, prefix::Prefix, system::NicSpec};
use nix::sys::socket::bind;
use tokio::{net::UdpSocket, time::timeout};

use crate::address_probe::{probe, user_of};

/// Number of probes, and the time to wait after each. Every connection waits for both.
const PROBES: u32 = 2;
const ANSWER_TIME: Duration = Duration::from_millis(50);

/// Protocol number of ARP on a packet socket.
const ETH_P_ARP: u16 = 0x0806;

/// An interface on a physical network.
pub(crate) struct LanInterface<'a> {
    pub(crate) nic: &'a NicSpec,
    pub(crate) network: &'a NetworkSpec,
    pub(crate) bridge: &'a str,
    /// Whether an address is refused if the network does not say which ones belong to it.
    pub(crate) needs_subnet: bool,
}

impl LanInterface<'_> {
    /// Returns the assigned addresses, and then the observed ones of the other IP version. Each is an address, or the reason why
    /// it is not used.
    pub(crate) async fn addresses(&self, observed: &[IpAddr]) -> Vec<Result<IpAddr, String>> {
        let assigned = self.nic.assigned_address().into_iter().chain(&self.nic.address6);
        let assigned: Vec<IpAddr> = assigned.filter_map(|address| address.parse().ok()).collect();
        let is_needed = |seen: &&IpAddr| assigned.iter().all(|own| own.is_ipv4() != seen.is_ipv4());
        let check = async |&address| {
            self.check(address).await.map(|()| address).map_err(|reason| format!("it claims {address}, but {reason}"))
        };
        let observed = futures_util::future::join_all(observed.iter().filter(is_needed).map(check)).await;
        assigned.into_iter().map(Ok).chain(observed).collect()
    }

    async fn check(&self, address: IpAddr) -> Result<(), String> {
        let own = self.nic.mac.as_deref().and_then(|mac| mac.parse().ok()).unwrap_or(Mac([0; 6]));
        self.check_subnet(address)?;
        match address {
            IpAddr::V6(address) if Prefix::new(address.into(), 64).host(own.0) == Some(address) => Ok(()),
            IpAddr::V6(_) => Err("that does not follow from its MAC address".to_owned()),
            IpAddr::V4(address) => match other_user(self.bridge, address, own).await {
                Ok(None) => Ok(()),
                Ok(Some(other)) => Err(format!("{other} has that address")),
                Err(error) => Err(format!("that cannot be checked: {error}")),
            },
        }
    }

    fn check_subnet(&self, address: IpAddr) -> Result<(), String> {
        let (subnet, flag) =
            if address.is_ipv4() { (&self.network.subnet, "subnet") } else { (&self.network.subnet6, "subnet6") };
        match subnet.as_deref().and_then(|subnet| subnet.parse::<Prefix>().ok()) {
            _ if address.to_canonical().is_loopback() || address.is_unspecified() => Err("no host has that".to_owned()),
            Some(subnet) if !subnet.contains(address) => Err(format!("its network is {subnet}")),
            None if self.needs_subnet => {
                Err(format!("that could be in another network; give its network the setting --{flag}"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Asks on a bridge who has an address (RFC 5227). Returns the description of a host that is not the guest.
async fn other_user(bridge: &str, address: Ipv4Addr, guest: Mac) -> io::Result<Option<String>> {
    let mut link = None;
    for found in nix::ifaddrs::getifaddrs()? {
        let Some(own) = found.address else { continue };
        if own.as_sockaddr_in().is_some_and(|own| own.ip() == address) {
            return Ok(Some("its node".to_owned()));
        }
        link = link.or(own.as_link_addr().copied().filter(|_| found.interface_name == bridge));
    }
    let (link, sender) = link.and_then(|link| Some((link, link.addr()?))).ok_or(io::ErrorKind::NotFound)?;
    let socket = socket2::Socket::new(
        socket2::Domain::PACKET,
        socket2::Type::RAW.nonblocking(),
        Some(i32::from(ETH_P_ARP.to_be()).into()),
    )?;
    bind(socket.as_raw_fd(), &link)?;
    // That type only sends and receives, which works for every datagram socket.
    let (socket, mut frame) = (UdpSocket::from_std(socket.into())?, [0; 64]);
    for _probe in 0..PROBES {
        socket.send(&probe(Mac(sender), address)).await?;
        let answer = async {
            loop {
                let length = socket.recv(&mut frame).await?;
                if let Some(other) = user_of(&frame[..length], address).filter(|user| *user != guest) {
                    return Ok(Some(format!("the host with the MAC address {other}")));
                }
            }
        };
        if let Ok(answer) = timeout(ANSWER_TIME, answer).await {
            return answer;
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_guest_cannot_claim_addresses_of_other_networks_or_beside_an_assigned_one() {
        let lan = |subnet: Option<&str>| NetworkSpec { subnet: subnet.map(str::to_owned), ..NetworkSpec::at("none") };
        let nic = NicSpec { mac: Some("52:54:00:00:00:01".to_owned()), ..NicSpec::default() };
        let fixed = NicSpec { address: Some("192.0.2.5".to_owned()), ..nic.clone() };
        for (nic, network, needs_subnet, claimed, expected) in [
            (&nic, lan(Some("192.0.2.0/24")), false, "10.0.0.1", "but its network is 192.0.2.0/24"),
            (&nic, lan(None), true, "10.0.0.1", "the setting --subnet"),
            (&nic, lan(None), false, "::ffff:127.0.0.1", "no host has that"),
            (&nic, lan(None), false, "2001:db8::1", "does not follow from its MAC address"),
            (&nic, lan(None), false, "2001:db8::5054:ff:fe00:1", "[Ok(2001:db8::5054:ff:fe00:1)]"),
            (&fixed, lan(None), false, "192.0.2.1", "[Ok(192.0.2.5)]"),
        ] {
            let interface = LanInterface { nic, network: &network, bridge: "none", needs_subnet };
            let found = format!("{:?}", interface.addresses(&[claimed.parse().expect("an address")]).await);
            assert!(found.contains(expected), "{claimed}: {found}");
        }
    }
}
