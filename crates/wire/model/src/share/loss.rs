//! The nodes on which a share has lost its files. They are the value of its tag [`MUST_EXIST`], separated by commas.

use std::collections::BTreeSet;

use acp_base::{Failure, Name};
use serde_json::{Value, json};

use super::ShareSpec;
use crate::{
    Object,
    notes::{NOTES, Notes},
    repository::MUST_EXIST,
};

/// The extent of the loss of a share's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareLoss {
    /// Each node has its own files, and these nodes have lost theirs. Empty: the share has no tag.
    Nodes(BTreeSet<Name>),
    /// The files that all nodes see are lost. The tag has no value.
    Everywhere,
}

impl ShareLoss {
    /// Reads the loss from the spec of a share.
    pub fn of(spec: &Value) -> Self {
        let tags = Notes::of(spec).tags.0;
        let Some((_tag, value)) = tags.iter().find(|(tag, _value)| tag.as_str() == MUST_EXIST) else {
            return Self::Nodes(BTreeSet::new());
        };
        value.split(',').map(str::parse).collect::<Result<_, _>>().map_or(Self::Everywhere, Self::Nodes)
    }

    /// Returns whether a node lacks the files.
    pub fn includes(&self, node: &Name) -> bool {
        match self {
            Self::Nodes(nodes) => nodes.contains(node),
            Self::Everywhere => true,
        }
    }

    /// Returns the loss after a node has lost its files too.
    #[must_use]
    pub fn with(mut self, node: &Name) -> Self {
        if let Self::Nodes(nodes) = &mut self {
            nodes.insert(node.clone());
        }
        self
    }

    /// Returns the loss after a node has got its files back.
    #[must_use]
    pub fn without(self, node: &Name) -> Self {
        match self {
            Self::Nodes(nodes) => Self::Nodes(nodes.into_iter().filter(|other| other != node).collect()),
            Self::Everywhere => Self::Nodes(BTreeSet::new()),
        }
    }

    /// Returns the patch that stores the loss in the spec of the share.
    pub fn patch(&self) -> Value {
        let value = match self {
            Self::Nodes(nodes) if nodes.is_empty() => None,
            Self::Nodes(nodes) => Some(Vec::from_iter(nodes.iter().map(Name::as_str)).join(",")),
            Self::Everywhere => Some(String::new()),
        };
        json!({ NOTES: { "tags": { MUST_EXIST: value } } })
    }
}

/// Refuses a share in a pool whose files a node has lost, until it is restored or an operator accepts its content.
///
/// # Errors
/// `FailedPrecondition` with the remedies.
pub fn check_not_lost(share: &Object, node: &Name) -> Result<(), Failure> {
    let loss = ShareLoss::of(&share.spec);
    if !loss.includes(node) || share.spec_as::<ShareSpec>().is_ok_and(|spec| spec.path.is_some()) {
        return Ok(());
    }
    Err(Failure::precondition(format!(
        "share {0} has lost its files, and no recovery has brought them back; if it has a backup: acpctl backup restore \
         REPOSITORY/share/{0} --on {node}; if you have copied the files there, or it may be empty: {1}",
        share.name,
        command_to_accept(share, node)
    )))
}

/// Returns the command after which a share no longer counts as lost on a node.
pub fn command_to_accept(share: &Object, node: &Name) -> String {
    let patch = ShareLoss::of(&share.spec).without(node).patch();
    match patch[NOTES]["tags"][MUST_EXIST].as_str() {
        Some(others) => format!("acpctl share set {} --tag {MUST_EXIST}={others}", share.name),
        None => format!("acpctl share set {} --unset tag.{MUST_EXIST}", share.name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_on_one_node_leaves_the_loss_of_another() {
        let [n1, n2, n3] = ["n1", "n2", "n3"].map(|text| text.parse::<Name>().expect("a name"));
        let stored = |loss: ShareLoss| ShareLoss::of(&loss.patch());
        let both = stored(ShareLoss::of(&json!({})).with(&n1).with(&n2));
        assert_eq!([&n1, &n2, &n3].map(|node| both.includes(node)), [true, true, false]);
        let rest = stored(both.without(&n1));
        assert_eq!([&n1, &n2].map(|node| rest.includes(node)), [false, true]);
        assert_eq!(rest.without(&n2).patch(), json!({ "notes": { "tags": { "must-exist": null } } }));
    }

    #[test]
    fn a_tag_without_a_value_holds_for_all_nodes() {
        let node: Name = "n1".parse().expect("a name");
        let loss = ShareLoss::of(&json!({ "notes": { "tags": { "must-exist": "" } } }));
        assert_eq!(loss.clone().with(&node), ShareLoss::Everywhere);
        assert!(loss.includes(&node) && !loss.without(&node).includes(&node));
    }
}
