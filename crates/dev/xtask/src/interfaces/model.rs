//! The form in which all interfaces are compared: names with types.

use std::collections::BTreeMap;

/// Part of the name of a member that ACP returns. That also applies to everything inside it. Other members are input.
pub(super) const OUTPUT: &str = "->";

/// Label of a value that is null or left out.
pub(super) const NULL: &str = "null";

/// Label of a value whose type is not known.
pub(super) const ANY: &str = "any";

/// Label of a text, also one with a fixed set of values.
pub(super) const STRING: &str = "string";

/// Label of a value with fields.
pub(super) const OBJECT: &str = "object";

/// Prefixes of the labels of lists and maps. The label of their elements follows.
pub(super) const LIST: &str = "[]";
pub(super) const MAP: &str = "{}";

/// Fields of an object, options of a command, or values of an enumeration, by their names.
pub(super) type Record = BTreeMap<String, Type>;

/// One public interface.
#[derive(Debug, Default)]
pub(super) struct Interface {
    /// Entry points, such as commands or methods.
    pub(super) root: Record,
    /// Targets of [`Members::Reference`].
    pub(super) records: BTreeMap<String, Record>,
}

/// All forms that a value can have. A mere name, like a value of an enumeration, has none.
#[derive(Clone, Debug, Default)]
pub(super) struct Type(pub(super) Vec<Form>);

/// One form of a value.
#[derive(Clone, Debug)]
pub(super) struct Form {
    /// Like `integer` or `[]object`.
    pub(super) label: String,
    pub(super) members: Members,
}

/// Place of the members of a form.
#[derive(Clone, Debug)]
pub(super) enum Members {
    None,
    Inline(Record),
    Reference(String),
}

impl From<Record> for Interface {
    fn from(root: Record) -> Self {
        Self { root, records: BTreeMap::new() }
    }
}

impl Interface {
    /// Returns the members of a form, if it has any.
    pub(super) fn members<'a>(&'a self, form: &'a Form) -> Option<&'a Record> {
        match &form.members {
            Members::None => None,
            Members::Inline(record) => Some(record),
            Members::Reference(name) => self.records.get(name),
        }
    }
}

impl Type {
    pub(super) fn new(label: &str, members: Members) -> Self {
        Self(vec![Form { label: label.to_owned(), members }])
    }

    pub(super) fn plain(label: &str) -> Self {
        Self::new(label, Members::None)
    }

    pub(super) fn object(fields: Record) -> Self {
        Self::new(OBJECT, Members::Inline(fields))
    }

    /// Returns a text with one of these values.
    pub(super) fn enumeration<'a>(values: impl IntoIterator<Item = &'a str>) -> Self {
        Self::new(STRING, Members::Inline(names(values)))
    }

    /// Returns a type with the forms of both.
    pub(super) fn or(mut self, other: Self) -> Self {
        for form in other.0 {
            let same = self.0.iter_mut().find(|own| own.label == form.label).map(|own| &mut own.members);
            match (same, form.members) {
                (Some(Members::None), Members::None) => {}
                (Some(Members::Inline(own)), Members::Inline(more)) if form.label.ends_with(STRING) => own.extend(more),
                (_, members) => self.0.push(Form { label: form.label, members }),
            }
        }
        self
    }

    /// Allows leaving the value out, unless it is required.
    pub(super) fn required_if(self, is_required: bool) -> Self {
        if is_required { self } else { self.or(Self::plain(NULL)) }
    }

    /// Puts a prefix like [`LIST`] before each label.
    pub(super) fn within(mut self, prefix: &str) -> Self {
        self.0.iter_mut().for_each(|form| form.label.insert_str(0, prefix));
        self
    }

    pub(super) fn is_required(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|form| form.label != NULL)
    }
}

/// Returns a record of mere names.
pub(super) fn names<'a>(names: impl IntoIterator<Item = &'a str>) -> Record {
    names.into_iter().map(|name| (name.to_owned(), Type::default())).collect()
}
