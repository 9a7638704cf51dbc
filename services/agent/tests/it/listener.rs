//! Tests of rejected connections, which must not block others.

use std::{net::SocketAddr, time::Duration};

use acp_base::{Code, Uid};
use acp_dev_wait::wait_for_async;
use acp_io_daemon::{Tasks, new_uid};
use acp_io_node_link::{CertificateRejection, Class, ConversationHeader, Dialer, Link, LinkError};
use acp_io_pki::{Authority, NodeCredentials, NodeKey, Trust, Validity};
use acp_wire_api::Scope;
use rustls::pki_types::UnixTime;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};

use crate::world::{Host, LIMIT, cluster};

/// A client with a certificate of a given authority.
struct TlsClient {
    dialer: Dialer,
    tasks: Tasks,
}

impl TlsClient {
    /// Creates a client that trusts the cluster of `host`, and whose certificate is signed by `authority`.
    fn new(host: &Host, authority: &Authority, cluster: Uid, node: Uid, validity: Validity) -> Self {
        let ours = host.hub.authority();
        let key = NodeKey::generate().expect("a key");
        let certificate = authority.sign(&key.request().expect("made"), node, validity).expect("signed");
        let held = NodeCredentials::new(&key, certificate, authority.certificate()).expect("its own");
        let trust = Trust::new(cluster, ours.certificate().clone()).expect("an authority");
        Self { dialer: Dialer::new(trust, held), tasks: Tasks::default() }
    }

    async fn link(&self, host: &Host, class: Class) -> Result<Link, LinkError> {
        let stream = self.dialer.dial(door(host), host.uid().await, class).await?;
        Link::over(stream, &self.tasks).await
    }
}

fn door(host: &Host) -> SocketAddr {
    SocketAddr::new(host.ip, 9932)
}

fn now() -> Validity {
    Validity::of_node(UnixTime::now())
}

fn member(host: &Host) -> TlsClient {
    TlsClient::new(host, &host.hub.authority(), host.hub.directory().cluster.uid, new_uid(), now())
}

fn unwelcome(result: Result<Link, LinkError>) -> CertificateRejection {
    match result {
        Err(LinkError::Unwelcome(unwelcome)) => unwelcome,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn invalid_certificates_are_rejected_with_the_reason() {
    let (n1, _others) = cluster(&[]).await;
    let (ours, cluster) = (n1.hub.authority(), n1.hub.directory().cluster.uid);
    let ago = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() - 100_000));
    let over = Validity { now: ago, life: Duration::from_secs(10) };
    let expired = TlsClient::new(&n1, &ours, cluster, new_uid(), over);
    assert_eq!(unwelcome(expired.link(&n1, Class::Calls).await), CertificateRejection::Expired);
    let ahead = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + 100_000));
    let early = TlsClient::new(&n1, &ours, cluster, new_uid(), Validity::of_node(ahead));
    assert_eq!(unwelcome(early.link(&n1, Class::Calls).await), CertificateRejection::Expired);

    let directory = tempfile::tempdir().expect("a directory");
    let theirs = Authority::ensure(directory.path(), cluster, UnixTime::now()).expect("another authority of that name");
    let stranger = TlsClient::new(&n1, &theirs, cluster, new_uid(), now());
    assert_eq!(unwelcome(stranger.link(&n1, Class::Calls).await), CertificateRejection::Stranger);

    let gone = new_uid();
    let removed = TlsClient::new(&n1, &ours, cluster, gone, now());
    let link = removed.link(&n1, Class::Calls).await.expect("a member yet");
    n1.hub.remove(gone);
    tokio::time::timeout(LIMIT, link.ended()).await.expect("its link is cut at once");
    for class in [Class::Calls, Class::Control, Class::Renewal] {
        assert_eq!(unwelcome(removed.link(&n1, class).await), CertificateRejection::Removed);
    }
}

#[tokio::test]
async fn each_connection_class_has_its_own_purpose() {
    let (n1, _others) = cluster(&[]).await;
    let opening = |service: &str, context| ConversationHeader { service: service.to_owned(), instance: None, context };
    let somebody = member(&n1);
    let denied = |result: Result<_, LinkError>| match result {
        Err(LinkError::Denied(failure)) => failure.code,
        other => panic!("{other:?}"),
    };
    for class in [Class::Control, Class::Renewal] {
        let link = somebody.link(&n1, class).await.expect("in");
        assert_eq!(denied(link.open(&opening("network", json!(null)), LIMIT).await), Code::InvalidArgument);
        assert_eq!(denied(link.open(&opening("network", json!({})), LIMIT).await), Code::PermissionDenied);
        link.open(&opening("hub", json!({})), LIMIT).await.expect("the hub");
    }
    let link = somebody.link(&n1, Class::Calls).await.expect("in");
    assert_eq!(
        denied(link.open(&opening("network", json!({ "is_joining": true })), LIMIT).await),
        Code::PermissionDenied
    );
    assert_eq!(denied(link.open(&opening("network", json!({ "relayed": true })), LIMIT).await), Code::PermissionDenied);
    assert_eq!(denied(link.open(&opening("network", json!({ "root": true })), LIMIT).await), Code::InvalidArgument);
    let elsewhere = json!({ "node": new_uid() });
    assert_eq!(denied(link.open(&opening("network", elsewhere), LIMIT).await), Code::FailedPrecondition);
}

#[tokio::test]
async fn thousands_of_idle_connections_do_not_block_peers() {
    let (n1, others) = cluster(&["n2"]).await;
    let n2 = &others[0];
    let key = n1.hub.key("ops", Scope::Admin, None);
    n1.knows(&n1.hub).await;
    n2.knows(&n1.hub).await;
    let mut silent = Vec::new();
    for number in 0..2_000_u32 {
        let socket = TcpSocket::new_v4().expect("a socket");
        let [.., third, fourth] = (number / 20).to_be_bytes();
        socket.bind(([127, 200, third, fourth + 1], 0).into()).expect("bound");
        silent.push(socket.connect(door(n2)).await.expect("connected"));
    }
    // Both an existing link and a new one work.
    n1.delete(n2, &key, "a").await.expect("the old link serves");
    member_of(&n1, n2).await;
    drop(silent);
}

/// Opens a link of a new member.
async fn member_of(n1: &Host, to: &Host) {
    let somebody = member(n1);
    wait_for_async("a place at the door", LIMIT, async || {
        somebody.link(to, Class::Calls).await.map_err(|error| error.to_string())
    })
    .await
    .expect("it gets in");
}

#[tokio::test]
async fn floods_and_slow_senders_do_not_affect_other_peers() {
    let (n1, others) = cluster(&["n2"]).await;
    let n2 = &others[0];
    let key = n1.hub.key("ops", Scope::Admin, None);
    n1.knows(&n1.hub).await;
    n2.knows(&n1.hub).await;
    let somebody = member(&n1);
    let uid = n2.uid().await;
    // The HTTP/2 preface and an empty SETTINGS frame, then headers that never end.
    let mut flood = somebody.dialer.dial(door(n2), uid, Class::Calls).await.expect("in");
    let preface: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    flood.write_all(preface).await.expect("sent");
    flood.write_all(b"\0\x40\0\x01\0\0\0\0\x01").await.expect("sent");
    let pushing = async {
        flood.write_all(&[0; 0x4000]).await?;
        for _ in 0..1_000 {
            flood.write_all(b"\0\x40\0\x09\0\0\0\0\x01").await?;
            flood.write_all(&[0; 0x4000]).await?;
        }
        let mut rest = Vec::new();
        flood.read_to_end(&mut rest).await
    };
    let flooded = tokio::time::timeout(LIMIT, pushing).await.expect("it is not listened to for ever");
    drop(flooded);
    // A client that sends one byte now and then occupies only its own place.
    let mut slow = TcpStream::connect(door(n2)).await.expect("connected");
    slow.write_all(&[0x16]).await.expect("sent");
    let mut silent = somebody.dialer.dial(door(n2), uid, Class::Calls).await.expect("in");
    silent.write_all(&preface[..5]).await.expect("sent");
    n1.delete(n2, &key, "a").await.expect("others are served");
    let ended = tokio::time::timeout(LIMIT, slow.read(&mut [0; 64])).await.expect("the handshake has a limit");
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
}
