//! Tests that requests of replicas keep their format.

use acp_wire_api::cluster::FollowRequest;

#[test]
fn follow_request_is_compatible_with_the_first_version() {
    let first = include_str!("../../corpus/requests/follow");
    let request: FollowRequest = serde_json::from_str(first).expect("what the first version wrote");
    assert_eq!(serde_json::to_string(&request).expect("plain"), first);
}
