//! Tests that requests of replicas keep their format.

use acp_wire_api::cluster::FollowRequest;

#[test]
fn to_follow_ones_own_cluster_is_asked_as_the_first_version_did() {
    let first = include_str!("../../corpus/requests/follow");
    let request: FollowRequest = serde_json::from_str(first).expect("what the first version wrote");
    assert_eq!(serde_json::to_string(&request).expect("plain"), first);
}
