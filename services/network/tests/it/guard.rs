//! Tests of frames that a guest must not send.

use std::{net::Ipv6Addr, os::fd::OwnedFd};

use acp_base::Uid;
use acp_core_network::{Mac, bridge_mac};
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_model::{Kind, prefix::Prefix};
use serde_json::json;

use crate::harness::{LIMIT, Node, on_node, run};

const FORGER: Uid = Uid::from_u128(0x77);
const WITNESS: Uid = Uid::from_u128(0x78);
const FORGER_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 9];
const OTHER_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 8];
const FORGER_ADDRESS: [u8; 4] = [10, 77, 0, 9];
/// By how much the last byte of the addresses of a guest's other interface in the same network is larger.
const SECOND: u8 = 100;
const OTHER_ADDRESS: [u8; 4] = [10, 77, 0, 8];

/// Length of the header before a frame at the file descriptor of a tap (`struct virtio_net_hdr`).
const HEADER_LEN: usize = 10;

fn declare(node: &Node, uid: Uid, name: &str, last: u8, is_trusted: bool) {
    let nic = |slot: u8, last: u8| json!({ "slot": slot, "network": "lan", "mac": format!("52:54:00:00:00:{last:02x}"), "address": format!("10.77.0.{last}"), "trusted": is_trusted });
    let spec = json!({ "node": "test", "nics": { "lan": nic(1, last), "second": nic(2, last + SECOND) } });
    node.cluster.declare_as(uid, Kind::System, name, spec);
}

/// Returns a broadcast frame.
fn frame(from: [u8; 6], ether_type: u16, payload: &[u8]) -> Vec<u8> {
    let header = [0; HEADER_LEN].into_iter().chain([0xff; 6]).chain(from).chain(ether_type.to_be_bytes());
    header.chain(payload.iter().copied()).collect()
}

/// Returns an ARP message that announces the hardware address of an IPv4 address.
fn arp(from: [u8; 6], mac: [u8; 6], address: [u8; 4]) -> Vec<u8> {
    let payload = [&[0, 1, 8, 0, 6, 4, 0, 1][..], &mac, &address, &[0; 6], &address].concat();
    frame(from, 0x0806, &payload)
}

/// Returns the checksum of a header whose checksum field is 0 (RFC 1071).
fn checksum(header: &[u8]) -> [u8; 2] {
    let mut sum: u32 = header.chunks(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]]))).sum();
    sum = (sum & 0xffff) + (sum >> 16);
    (!u16::try_from((sum & 0xffff) + (sum >> 16)).expect("it was folded")).to_be_bytes()
}

fn udp(from: [u8; 4], port: u16, payload: &[u8]) -> Vec<u8> {
    let lengths = [28, 8].map(|headers| u16::try_from(headers + payload.len()).expect("it is short").to_be_bytes());
    let [length, of_udp] = lengths;
    let mut header = [&[0x45, 0][..], &length, &[0, 0, 0, 0, 64, 17, 0, 0], &from, &[255; 4]].concat();
    let sum = checksum(&header);
    header[10..12].copy_from_slice(&sum);
    let ports = [&67u16.to_be_bytes()[..], &port.to_be_bytes(), &of_udp, &[0, 0]].concat();
    frame(FORGER_MAC, 0x0800, &[&header[..], &ports, payload].concat())
}

/// Returns a DHCP message of a client with this hardware address.
fn dhcp(from: [u8; 4], client: [u8; 6]) -> Vec<u8> {
    udp(from, 67, &[&[1, 1, 6, 0][..], &[0; 24], &client, &[0; 10]].concat())
}

/// Returns an ICMPv6 message to all nodes.
fn icmp6(message: &[u8]) -> Vec<u8> {
    let local = [&[0xfe, 0x80][..], &[0; 13], &[9]].concat();
    let all = [&[0xff, 0x02][..], &[0; 13], &[1]].concat();
    let length = u8::try_from(message.len()).expect("it is short");
    let header = [&[0x60, 0, 0, 0, 0, length, 58, 255][..], &local, &all].concat();
    frame(FORGER_MAC, 0x86dd, &[&header[..], message].concat())
}

/// Returns a neighbour advertisement (type 136) that assigns this IPv6 address to the forger's hardware address and
/// overrides known entries.
fn advert(address: Ipv6Addr) -> Vec<u8> {
    icmp6(&[&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &address.octets(), &[2, 1], &FORGER_MAC].concat())
}

/// Returns the address derived from a hardware address, in the network or with the link-local prefix.
fn address6(subnet: &str, mac: [u8; 6]) -> Ipv6Addr {
    Prefix::new(subnet.parse().expect("an address"), 64).host(mac).expect("it has hosts")
}

fn forgeries(node: &Node) -> Vec<(&'static str, Vec<u8>)> {
    let Mac(router) = bridge_mac(node.uid("lan"));
    let tagged = [&[0, 40, 8, 6][..], &arp(FORGER_MAC, FORGER_MAC, FORGER_ADDRESS)[HEADER_LEN + 14..]].concat();
    vec![
        ("another's hardware address", arp(OTHER_MAC, OTHER_MAC, FORGER_ADDRESS)),
        ("another's hardware address in ARP", arp(FORGER_MAC, OTHER_MAC, FORGER_ADDRESS)),
        ("another's address in ARP", arp(FORGER_MAC, FORGER_MAC, OTHER_ADDRESS)),
        ("another's address", udp(OTHER_ADDRESS, 9, &[])),
        ("a DHCP server's answer", udp(FORGER_ADDRESS, 68, &[])),
        ("another's word to a DHCP server", dhcp(FORGER_ADDRESS, OTHER_MAC)),
        ("a router's word", icmp6(&[&[134, 0, 0, 0][..], &[0; 12]].concat())),
        ("a neighbour's place", advert(address6("fd00:77::", OTHER_MAC))),
        ("the router's place", advert(address6("fe80::", router))),
        ("a VLAN", frame(FORGER_MAC, 0x8100, &tagged)),
    ]
}

/// Returns all frames that a guest has received.
fn received(tap: &OwnedFd) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let mut buffer = [0; 2048];
    while let Ok(length) = rustix::io::read(tap, &mut buffer) {
        frames.push(buffer[HEADER_LEN..length].to_vec());
    }
    frames
}

/// Opens a tap whose reads do not block.
async fn open(node: &Node, system: Uid) -> OwnedFd {
    let (_reply, tap) = node.open_tap(system, "lan").await.expect("a tap");
    tap
}

/// Returns the frames that arrive at the witness. The order of frames does not change, so the test is complete when a
/// final frame arrives.
async fn passing(forger: &OwnedFd, witness: &OwnedFd, frames: &[(&'static str, Vec<u8>)]) -> Vec<&'static str> {
    let last = arp(FORGER_MAC, FORGER_MAC, FORGER_ADDRESS);
    let mut came = Vec::new();
    let is_among = |came: &[Vec<u8>], frame: &[u8]| came.iter().any(|found| found.starts_with(&frame[HEADER_LEN..]));
    received(witness);
    for frame in frames.iter().map(|(_what, frame)| frame).chain([&last]) {
        rustix::io::write(forger, frame).expect("the tap takes a frame");
    }
    let look = async || {
        came.extend(received(witness));
        if is_among(&came, &last) { Ok(()) } else { Err(came.len()) }
    };
    wait_for_async("the last frame", LIMIT, look).await.expect("it comes");
    let has_come = |frame: &Vec<u8>| is_among(&came, frame);
    frames.iter().filter(|(_what, frame)| has_come(frame)).map(|(what, _frame)| *what).collect()
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn guest_cannot_spoof_addresses_unless_it_is_trusted() {
    on_node(|node| async move {
        let subnets = json!({ "address": "10.77.0.1/24", "address6": "fd00:77::1/64" });
        node.create_with("lan", subnets).await.expect("it comes up");
        declare(&node, FORGER, "forger", 9, false);
        declare(&node, WITNESS, "witness", 7, false);
        declare(&node, Uid::from_u128(0x76), "stopped", 6, false);
        let (forger, witness) = (open(&node, FORGER).await, open(&node, WITNESS).await);
        let rules = run("nft", &["list", "ruleset"]);
        assert!(rules.contains("system forger") && !rules.contains("system stopped"), "{rules}");
        let honest = [
            ("its question whether an address is free", arp(FORGER_MAC, FORGER_MAC, [0; 4])),
            ("its own packet", udp(FORGER_ADDRESS, 9, &[])),
            ("an answer for its other interface", udp([10, 77, 0, 9 + SECOND], 9, &[])),
            ("where it is", advert(address6("fd00:77::", FORGER_MAC))),
            ("where it is on the link", advert(address6("fe80::", FORGER_MAC))),
            ("word of where it has moved", frame(FORGER_MAC, 0x8035, &[0; 46])),
            ("its question for an address", dhcp([0; 4], FORGER_MAC)),
        ];
        assert_eq!(passing(&forger, &witness, &honest).await, honest.each_ref().map(|(what, _)| *what));
        assert_eq!(passing(&forger, &witness, &forgeries(&node)).await, Vec::<&str>::new());
        declare(&node, FORGER, "forger", 9, true);
        let rules = async || seen(run("nft", &["list", "ruleset"]), |rules| !rules.contains("system forger"));
        wait_for_async("the rules without it", LIMIT, rules).await.expect("they are set");
        let all: Vec<_> = forgeries(&node).into_iter().filter(|(what, _)| *what != "a VLAN").collect();
        assert_eq!(passing(&forger, &witness, &all).await, all.iter().map(|(what, _)| *what).collect::<Vec<_>>());
    });
}
