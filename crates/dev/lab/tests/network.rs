//! Tests of the lab's network without nodes: connectivity before and after each fault.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::Path,
    time::Duration,
};

use acp_dev_lab::{Lab, Member, Plan};
use anyhow::{Context as _, Result};

/// Time limit for a datagram between the namespaces of one machine. For datagrams that must not arrive, this is the
/// waiting time.
const ARRIVES: Duration = Duration::from_millis(300);
const PORT: u16 = 4_790;
/// A multicast group without other users.
const GROUP: Ipv4Addr = Ipv4Addr::new(239, 192, 47, 90);

/// A lab that is taken down when it is dropped, whatever the result of the test.
struct LabGuard(Option<Lab>);

impl LabGuard {
    fn new(dir: &Path, nodes: u8, domains: u8) -> Result<Self> {
        let lab = Lab::plan(
            dir,
            Plan {
                nodes,
                domains,
                voters: None,
                has_witness: false,
                bin: dir.to_owned(),
                second_bin: None,
                machines: None,
            },
        )?;
        let wired = Self(Some(lab));
        wired.lab().wire()?;
        Ok(wired)
    }

    fn lab(&self) -> &Lab {
        self.0.as_ref().expect("not taken down yet")
    }

    fn lab_mut(&mut self) -> &mut Lab {
        self.0.as_mut().expect("not taken down yet")
    }
}

impl Drop for LabGuard {
    fn drop(&mut self) {
        if let Some(lab) = self.0.take() {
            drop(lab.down(false));
        }
    }
}

/// Whether a datagram from one node reaches another.
fn hears(from: &Member, to: &Member) -> Result<bool> {
    let socket = to.layout.namespace().run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).context("cannot bind"))?;
    send(from, (to.address(), PORT).into())?;
    received(&socket)
}

fn send(from: &Member, to: SocketAddr) -> Result<()> {
    from.layout.namespace().run(|| {
        let socket = UdpSocket::bind((from.address(), 0))?;
        // The sender gets an error for packets that its own rules drop.
        drop(socket.send_to(b"!", to));
        Ok(())
    })
}

fn received(socket: &UdpSocket) -> Result<bool> {
    socket.set_read_timeout(Some(ARRIVES))?;
    Ok(socket.recv(&mut [0]).is_ok())
}

/// Returns all pairs with connectivity, as `n1>n2`.
fn heard(lab: &Lab) -> Result<Vec<String>> {
    let mut pairs = Vec::new();
    for from in lab.members() {
        for to in lab.members().iter().filter(|to| to.name != from.name) {
            if hears(from, to)? {
                pairs.push(format!("{}>{}", from.name, to.name));
            }
        }
    }
    Ok(pairs)
}

/// Returns how many of 400 datagrams from n1 reach n3.
fn share(lab: &Lab) -> Result<usize> {
    let (from, to) = (&lab.members()[0], &lab.members()[2]);
    let socket = to.layout.namespace().run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).context("cannot bind"))?;
    let mut arrived = 0;
    for _ in 0..400 {
        send(from, (to.address(), PORT).into())?;
    }
    while received(&socket)? {
        arrived += 1;
    }
    Ok(arrived)
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn partitions_loss_and_silence_take_effect_and_can_be_healed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut wired = LabGuard::new(dir.path(), 3, 2).expect("wired");
    let all = ["n1>n2", "n1>n3", "n2>n1", "n2>n3", "n3>n1", "n3>n2"];
    assert_eq!(heard(wired.lab()).expect("tried"), all, "domains are routed");
    wired.lab_mut().cut("n1|n2,n3").expect("cut");
    assert_eq!(heard(wired.lab()).expect("tried"), ["n2>n3", "n3>n2"]);
    wired.lab_mut().heal().expect("healed");
    wired.lab_mut().cut("n1>n2").expect("cut");
    assert_eq!(heard(wired.lab()).expect("tried"), ["n1>n3", "n2>n1", "n2>n3", "n3>n1", "n3>n2"]);
    wired.lab_mut().heal().expect("healed");
    wired.lab_mut().silence("n2".parse().expect("a name")).expect("silenced");
    assert_eq!(heard(wired.lab()).expect("tried"), ["n1>n3", "n3>n1"]);
    wired.lab_mut().heal().expect("healed");
    wired.lab_mut().lose("n3".parse().expect("a name"), "50%".parse().expect("a share")).expect("lost");
    let arrived = share(wired.lab()).expect("tried");
    // The range is six standard deviations around half of 400.
    assert!((140..=260).contains(&arrived), "{arrived} of 400 arrived");
    wired.lab_mut().heal().expect("healed");
    assert_eq!(heard(wired.lab()).expect("tried"), all);
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn multicast_stays_within_its_domain() {
    let dir = tempfile::tempdir().expect("a directory");
    let wired = LabGuard::new(dir.path(), 3, 2).expect("wired");
    let sockets: Vec<UdpSocket> = wired
        .lab()
        .members()
        .iter()
        .map(|member| {
            let joined = member.layout.namespace().run(|| {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
                socket.join_multicast_v4(&GROUP, &member.address())?;
                Ok(socket)
            });
            joined.expect("joined")
        })
        .collect();
    send(&wired.lab().members()[0], (GROUP, PORT).into()).expect("sent");
    // n1 and n3 are in the first domain, n2 in the second.
    assert!(received(&sockets[2]).expect("read"), "its neighbour hears nothing");
    assert!(!received(&sockets[1]).expect("read"), "the other domain hears it, too");
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn labs_are_isolated_and_cleaned_up() {
    let (one, other) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let first = LabGuard::new(one.path(), 2, 1).expect("wired");
    let second = LabGuard::new(other.path(), 2, 1).expect("wired");
    // Both labs use the same addresses. Each n1 must reach its own n2.
    assert_eq!(heard(first.lab()).expect("tried"), ["n1>n2", "n2>n1"]);
    let (from, to) = (&first.lab().members()[0], &second.lab().members()[1]);
    assert!(!hears(from, to).expect("tried"), "the labs meet");
    let namespaces: Vec<_> = first.lab().members().iter().map(|member| member.layout.namespace()).collect();
    drop((first, second));
    assert!(namespaces.iter().all(|namespace| !namespace.exists()), "a namespace is left");
    assert!(!one.path().join("lab.json").exists() && !other.path().join("lab.json").exists());
    // The stored data of the nodes contain these addresses, so a different configuration is rejected.
    let refused = LabGuard::new(one.path(), 2, 2).map(drop).expect_err("another lab in its place");
    assert!(refused.to_string().contains("2 nodes in 1 domains"), "{refused}");
    assert!(LabGuard::new(one.path(), 2, 1).is_ok(), "the same again");
    assert!(Lab::forget(one.path()).expect("removed") && !Lab::forget(one.path()).expect("nothing is there"));
}
