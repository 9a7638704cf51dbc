//! Tests which peers are accepted or rejected, and the reported reasons.

use std::{collections::BTreeSet, time::Duration};

use acp_base::Uid;
use acp_io_pki::{LEEWAY, NodeIdentity, Refusal, Validity, asking, joining, newcomers, renewing};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, SanType};

use crate::world::{Cluster, HandshakeResult, Node, PROTOCOL, meet, moment, now, peers_meet};

const HOUR: i64 = 3_600;
const OURS: u128 = 0xc1;

/// Returns the reason for which the server has rejected the client.
fn server_refused(met: &HandshakeResult) -> Option<Refusal> {
    Refusal::of(met.server.as_ref().expect_err("the server accepted"))
}

/// Returns the reason for which the client has rejected the server.
fn client_refused(met: &HandshakeResult) -> Option<Refusal> {
    Refusal::of(met.client.as_ref().expect_err("the client accepted"))
}

/// Returns a validity period of `hours` that starts `from` seconds from now.
fn validity(from: i64, hours: i64) -> Validity {
    let life = Duration::from_secs(u64::try_from(hours * HOUR).expect("positive"));
    Validity { now: moment(from), life }
}

#[tokio::test]
async fn members_authenticate_each_other() {
    let cluster = Cluster::new(OURS);
    let (a, b) = (cluster.node(1), cluster.node(2));
    let met = peers_meet(&a, &b).await;
    let (seen_by_a, seen_by_b) = (met.server.expect("accepted").expect("shown"), met.client.expect("accepted"));
    assert_eq!(seen_by_a.identity, NodeIdentity { cluster: cluster.uid, node: b.uid });
    assert_eq!(seen_by_a.key, b.key.fingerprint());
    assert_eq!(seen_by_b.expect("shown").identity.node, a.uid);
}

#[tokio::test]
async fn each_kind_of_bad_certificate_is_refused_by_both_sides_with_its_reason() {
    let (ours, theirs) = (Cluster::new(OURS), Cluster::new(0xc2));
    // Another authority that claims to belong to our cluster.
    let imposter = Cluster::new(OURS);
    let good = ours.node(1);
    let early = i64::try_from(LEEWAY.as_secs()).expect("small") + HOUR;
    let bad: [(&str, Node, Refusal); 5] = [
        ("expired", ours.node_at(2, validity(-49 * HOUR, 48)), Refusal::Expired),
        ("not yet valid", ours.node_at(2, validity(early, 48)), Refusal::Early),
        ("another cluster", theirs.node(2), Refusal::Issuer),
        ("another authority", imposter.node(2), Refusal::Issuer),
        ("revoked", ours.node(3), Refusal::Revoked(Uid::from_u128(3))),
    ];
    good.trust.revoke(BTreeSet::from([Uid::from_u128(3)]));
    for (name, node, reason) in bad {
        // The bad node trusts the good one, so that only the good node rejects the other.
        let lenient = Node { trust: good.trust.clone(), ..node };
        lenient.trust.revoke(BTreeSet::from([Uid::from_u128(3)]));
        let met = peers_meet(&good, &lenient).await;
        assert_eq!(server_refused(&met), Some(reason), "{name} as a client");
        let met = peers_meet(&lenient, &good).await;
        assert_eq!(client_refused(&met), Some(reason), "{name} as a server");
    }
}

#[tokio::test]
async fn a_certificate_for_another_cluster_is_rejected_despite_a_trusted_authority() {
    // The same key signs for two clusters, which only differ by the name in the certificate.
    let dir = tempfile::tempdir().expect("a directory");
    let ours = acp_io_pki::Authority::ensure(dir.path(), Uid::from_u128(OURS), now()).expect("made");
    let good = {
        let key = acp_io_pki::NodeKey::generate().expect("a key");
        let certificate = ours.sign(&key.request().expect("made"), Uid::from_u128(1), Validity::of_node(now()));
        let held =
            acp_io_pki::NodeCredentials::new(&key, certificate.expect("signed"), ours.certificate()).expect("its key");
        // Trust the authority, but for another cluster than the one it signs for.
        let trust = acp_io_pki::Trust::new(Uid::from_u128(0xdd), ours.certificate().clone()).expect("an authority");
        Node { uid: Uid::from_u128(1), key, held, trust }
    };
    let met = peers_meet(&good, &good).await;
    assert_eq!(client_refused(&met), Some(Refusal::Cluster(Uid::from_u128(OURS))));
}

#[tokio::test]
async fn a_member_other_than_the_expected_node_is_rejected() {
    let cluster = Cluster::new(OURS);
    let (a, b) = (cluster.node(1), cluster.node(2));
    let met = meet(a.peers().server, b.peers().client, Uid::from_u128(9)).await;
    assert_eq!(client_refused(&met), Some(Refusal::Node(a.uid)));
}

#[tokio::test]
async fn a_client_without_a_certificate_is_rejected() {
    let cluster = Cluster::new(OURS);
    let good = cluster.node(1);
    let stranger = joining(cluster.authority.fingerprint(), PROTOCOL).expect("configured");
    let met = meet(good.peers().server, stranger, good.uid).await;
    assert_eq!(server_refused(&met), Some(Refusal::NoNode));
}

/// The certificate contains a node of the cluster but is signed with its own key.
#[tokio::test]
async fn a_self_signed_certificate_is_refused() {
    let cluster = Cluster::new(OURS);
    let good = cluster.node(1);
    let identity = NodeIdentity { cluster: cluster.uid, node: Uid::from_u128(2) };
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into().expect("ascii"))];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("node.key");
    let key = acp_io_pki::NodeKey::ensure(&path).expect("a key");
    let pair = KeyPair::from_pem(&std::fs::read_to_string(&path).expect("kept")).expect("a key");
    let der = params.self_signed(&pair).expect("signed").der().clone();
    let certificate = acp_io_pki::Certificate::read(der).expect("it names a node");
    let held = acp_io_pki::NodeCredentials::new(&key, certificate, cluster.authority.certificate()).expect("its key");
    let node = Node { uid: identity.node, key, held, trust: good.trust.clone() };
    assert_eq!(server_refused(&peers_meet(&good, &node).await), Some(Refusal::Issuer));
    assert_eq!(client_refused(&peers_meet(&node, &good).await), Some(Refusal::Issuer));
}

#[tokio::test]
async fn an_expired_certificate_is_accepted_only_for_renewal() {
    let cluster = Cluster::new(OURS);
    let signer = cluster.node(1);
    let expired = cluster.node_at(2, validity(-100 * HOUR, 48));
    let renewal = |node: &Node| renewing(&node.trust, &node.held, PROTOCOL).expect("configured");
    let met = meet(renewal(&signer).server, renewal(&expired).client, signer.uid).await;
    let seen = met.server.expect("accepted for renewal").expect("shown");
    assert_eq!((seen.identity.node, seen.key), (expired.uid, expired.key.fingerprint()));
    // The certificate of the signer must still be valid.
    let met = meet(renewal(&expired).server, renewal(&signer).client, expired.uid).await;
    assert_eq!(client_refused(&met), Some(Refusal::Expired));
    // A removed node cannot renew its certificate.
    signer.trust.revoke(BTreeSet::from([expired.uid]));
    let met = meet(renewal(&signer).server, renewal(&expired).client, signer.uid).await;
    assert_eq!(server_refused(&met), Some(Refusal::Revoked(expired.uid)));
    // A certificate that is not valid yet, because a clock was fast when it was signed, can be renewed like an expired
    // one. It is not accepted for anything else.
    let early = cluster.node_at(3, validity(10 * HOUR, 48));
    let met = meet(renewal(&signer).server, renewal(&early).client, signer.uid).await;
    assert_eq!(met.server.expect("accepted for renewal").expect("shown").identity.node, early.uid);
    let met = meet(renewal(&early).server, renewal(&signer).client, early.uid).await;
    assert_eq!(client_refused(&met), Some(Refusal::Early));
}

#[tokio::test]
async fn a_joining_node_accepts_only_the_cluster_of_its_token() {
    let (ours, theirs) = (Cluster::new(OURS), Cluster::new(0xc2));
    let member = ours.node(1);
    let server = newcomers(&member.held, PROTOCOL).expect("configured");
    let right = joining(ours.authority.fingerprint(), PROTOCOL).expect("configured");
    let met = meet(server.clone(), right, member.uid).await;
    assert_eq!(met.client.expect("accepted").expect("shown").identity.cluster, ours.uid);
    assert!(met.server.expect("accepted").is_none(), "a newcomer has no certificate");
    let wrong = joining(theirs.authority.fingerprint(), PROTOCOL).expect("configured");
    assert_eq!(client_refused(&meet(server, wrong, member.uid).await), Some(Refusal::Issuer));
    // A server that presents the certificate of the right authority, but was not signed by it.
    let forged = theirs.node(1);
    let shown = acp_io_pki::NodeCredentials::new(&forged.key, forged.held.certificate(), ours.authority.certificate());
    let server = newcomers(&shown.expect("its key"), PROTOCOL).expect("configured");
    let right = joining(ours.authority.fingerprint(), PROTOCOL).expect("configured");
    assert_eq!(client_refused(&meet(server.clone(), right, forged.uid).await), Some(Refusal::Issuer));
    // A new node without a token also detects the forged authority.
    let asks = || asking(PROTOCOL).expect("configured");
    assert_eq!(client_refused(&meet(server, asks(), forged.uid).await), Some(Refusal::Issuer));
    let server = newcomers(&member.held, PROTOCOL).expect("configured");
    let met = meet(server, asks(), member.uid).await;
    assert_eq!(met.client.expect("accepted").expect("shown").identity.cluster, ours.uid);
}

#[tokio::test]
async fn a_renewed_certificate_is_used_from_the_next_handshake() {
    let cluster = Cluster::new(OURS);
    let (a, b) = (cluster.node(1), cluster.node_at(2, validity(-40 * HOUR, 48)));
    let (server, client) = (a.peers().server, b.peers().client);
    let before = meet(server.clone(), client.clone(), a.uid).await.server.expect("accepted").expect("shown");
    assert!(before.renew_at() < now(), "it is past half of its life");
    let fresh = cluster.sign(&b.key, 2, Validity::of_node(now()));
    b.held.replace(&b.key, fresh.clone(), cluster.authority.certificate()).expect("its own key");
    let after = meet(server, client, a.uid).await.server.expect("accepted").expect("shown");
    assert_eq!(after, fresh);
    assert!(after.not_after > before.not_after && after.key == before.key);
}

#[test]
fn renewal_is_due_at_half_of_the_certificate_lifetime() {
    let cluster = Cluster::new(OURS);
    let (a, signed) = (cluster.node(1), now());
    for life in [10, 60, 48 * 3_600] {
        let validity = Validity { now: signed, life: Duration::from_secs(life) };
        assert_eq!(cluster.sign(&a.key, 1, validity).renew_at().as_secs(), signed.as_secs() + life / 2);
    }
}
