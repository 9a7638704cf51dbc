//! Tests the declarations of all interfaces.

use std::collections::BTreeSet;

use acp_wire_api::Target;

#[test]
fn every_interface_renders_and_names_are_unique() {
    let mut seen = BTreeSet::new();
    for interface in acp_wire_api::all() {
        let text = interface.to_idl();
        assert!(text.contains(&format!("interface {}", interface.name)), "{text}");
        for method in &interface.methods {
            assert!(seen.insert(method.name), "{} is declared twice", method.name);
            assert!(!method.doc.is_empty(), "{} says nothing about itself", method.name);
        }
    }
}

#[test]
fn targets_and_paths_name_fields_of_the_request() {
    let mut ids = BTreeSet::new();
    for method in acp_wire_api::all().into_iter().flat_map(|interface| interface.methods) {
        let check = |name: &str| {
            let is_there = method.fields().any(|field| field.name() == name);
            assert!(is_there, "{}: there is no field {name:?}", method.name);
        };
        if let Target::Object { kind, fields } = method.target {
            fields.iter().chain((kind == "object").then_some(&"kind")).for_each(|field| check(field));
        }
        method.path_fields().into_iter().for_each(|(_parameter, field)| check(field));
        if let Some(verb) = method.verb {
            assert!(ids.insert(verb.id), "{} is declared twice", verb.id);
        }
    }
}
