//! Sections of a spec, such as `vm` of a system. They only group fields: a missing section equals an empty one, and
//! options and conditions name the fields without their sections.

use serde_json::Value;
use zlink::idl::{Field, Type};

/// Paths of all sections. An inner section comes before the one that contains it.
pub const SECTIONS: [&str; 4] = ["placement", "vm", HEALTH_CHECK, "container"];

const HEALTH_CHECK: &str = "container.health_check";

pub(crate) fn is_default<T: Default + PartialEq>(section: &T) -> bool {
    *section == T::default()
}

/// A field of a spec or of one of its sections.
#[derive(Clone, Debug)]
pub struct FlatField {
    /// Path in the spec, with dots: `vm.firmware`.
    pub path: String,
    /// Name in options and conditions, with its unit: `firmware`, `check_interval_s`.
    pub name: String,
    /// Type and description.
    pub field: &'static Field<'static>,
}

impl FlatField {
    /// Returns the value of this field in a spec, and adds null if it is missing.
    ///
    /// # Panics
    /// If the spec or a section is neither an object nor null.
    pub fn value_in<'a>(&self, spec: &'a mut Value) -> &'a mut Value {
        self.path.split('.').fold(spec, |value, key| &mut value[key])
    }
}

/// Lists the fields of a struct, with those of its sections in place of the sections.
pub fn flat_fields(ty: &'static Type<'static>) -> Vec<FlatField> {
    fields_in("", ty)
}

fn fields_in(section: &str, ty: &'static Type<'static>) -> Vec<FlatField> {
    let mut all = Vec::new();
    for field in ty.as_object().into_iter().flat_map(|fields| fields.iter()) {
        let name = field.name().to_string();
        let path = if section.is_empty() { name.clone() } else { format!("{section}.{name}") };
        let name = match (section, name.as_str()) {
            (HEALTH_CHECK, "probe") => "check".to_owned(),
            (HEALTH_CHECK, name) => format!("check_{name}"),
            (_, name) => name.to_owned(),
        };
        match SECTIONS.contains(&path.as_str()) && field.ty().as_object().is_some() {
            true => all.extend(fields_in(&path, field.ty())),
            false => all.push(FlatField { path, name, field }),
        }
    }
    all
}

/// Returns the section at this path of a spec; null if it is missing.
pub fn section<'a>(spec: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(spec, |value, key| &value[key])
}

/// Removes the sections without fields, so that equal specs have the same text.
pub fn remove_empty_sections(spec: &mut Value) {
    for path in SECTIONS {
        let (outer, key) = path.split_once('.').map_or((None, path), |(outer, key)| (Some(outer), key));
        let parent = match outer {
            Some(outer) => spec.get_mut(outer),
            None => Some(&mut *spec),
        };
        if let Some(fields) = parent.and_then(Value::as_object_mut) {
            fields.retain(|name, value| name != key || value.as_object().is_none_or(|inner| !inner.is_empty()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;
    use crate::resource::ABOUT;

    #[test]
    fn flat_names_are_unique() {
        for kind in ABOUT {
            let fields = flat_fields(kind.spec);
            let names: BTreeSet<&str> = fields.iter().map(|field| field.name.as_str()).collect();
            assert_eq!(names.len(), fields.len(), "{}", kind.kind);
        }
    }

    #[test]
    fn only_empty_sections_are_removed() {
        let mut spec = json!({"container": {"health_check": {}}, "vm": {"cloud_init": {}}, "disks": {"vm": {}}});
        remove_empty_sections(&mut spec);
        assert_eq!(spec, json!({"vm": {"cloud_init": {}}, "disks": {"vm": {}}}));
    }
}
