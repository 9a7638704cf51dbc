//! States of the Terraform provider.

use acp_core_formats::terraform::{private_data, state};
use acp_core_terraform::Shape;
use acp_wire_model::{Kind, resource::KindInfo};
use serde_json::{Value, json};

fn upgraded(kind: Kind, version: u64, old: Value) -> Result<Value, String> {
    let shape = Shape::of_kind(KindInfo::of(kind).expect("a declared kind"));
    state(Some(kind), &shape, version, old).map_err(|failure| failure.message)
}

#[test]
fn a_state_of_format_1_is_converted_and_one_of_format_2_stays() {
    let old = json!({"id": "1", "name": "web", "running": true, "memory_bytes": "2GiB", "firmware": "uefi", "power": "on", "os": null});
    let mut new =
        json!({"id": "1", "name": "web", "running": true, "memory_bytes": "2GiB", "vm": {"firmware": "uefi"}});
    assert_eq!(upgraded(Kind::System, 0, old), Ok(new.clone()));
    new["protected"] = Value::Null;
    assert_eq!(upgraded(Kind::System, 0, new.clone()), Ok(new));
    let user = json!({"name": "ann", "user_provider": "sso", "may": "read"});
    assert_eq!(upgraded(Kind::User, 0, user.clone()), Ok(user));
}

#[test]
fn a_newer_state_is_refused() {
    let newer = "the state has format 4, and this version of ACP reads formats 1 to 3: install a newer version";
    assert_eq!(upgraded(Kind::System, 4, json!({"protected": null})), Err(newer.to_owned()));
    let unknown = upgraded(Kind::System, 0, json!({"protected": null, "disks": {"root": {"spin": 1, "other": null}}}));
    assert!(unknown.is_err_and(|message| message.contains("attribute disks.root.spin,")));
}

#[test]
fn private_data_of_format_1_is_converted_once() {
    let old = json!({"given": {"@name": "web", "tpm": true}, "seen": {"@id": "1", "@name": "web", "tpm": true}});
    let read = |data: &Value| private_data(Kind::System, data.clone()).expect("valid");
    let new = read(&old);
    assert_eq!(
        [&new["given"], &new["seen"]["vm"]],
        [&json!({"@name": "web", "vm": {"tpm": true}}), &json!({"tpm": true})]
    );
    assert_eq!(read(&new), new);
}
