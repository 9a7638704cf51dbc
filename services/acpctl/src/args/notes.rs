//! Options for the description and the tags of an object, which every declared kind has.

use std::marker::PhantomData;

use acp_base::Name;
use acp_wire_model::{
    merge,
    notes::{NOTES, Notes},
    resource::{KindInfo, Resource},
};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Value, json};
use zlink::introspect::Type as _;

use super::{
    declared::{fields, flag, given_fields, unset_field},
    limits::Limits,
};

/// Returns the options `--description` and `--tag`.
pub(super) fn flags() -> impl Iterator<Item = Arg> {
    fields(Notes::TYPE).map(|field| flag(field, false, &Limits::default()))
}

/// Returns the option that removes settings.
pub(super) fn unset() -> Arg {
    let unset = Arg::new("unset").long("unset").value_name("FIELD,...").value_delimiter(',').action(ArgAction::Append);
    unset
        .help("Remove settings, or parts, like disk.data or tag.prod, or settings of parts, like nic.lan.firewall")
        .value_parser(|field: &str| {
            let is_name = field.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) && !field.is_empty();
            if is_name {
                Ok(field.to_owned())
            } else {
                Err("this is not the name of a setting, like cpus or disk.data".to_owned())
            }
        })
}

/// Adds the notes that were given to a spec or a patch.
pub(super) fn take(spec: &mut Value, matches: &ArgMatches) {
    let notes = given_fields(fields(Notes::TYPE), matches);
    if notes != json!({}) {
        merge(spec, &json!({ NOTES: notes }));
    }
}

/// Parses a tag: `prod` or `rack=12`. Returns it as a value of the field `tags`.
pub(super) fn read_tag(text: &str) -> Result<Value, String> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    let name: Name = name.parse().map_err(|error| format!("a tag is like prod or rack=12: {error}"))?;
    Ok(json!({ name.as_str(): value }))
}

/// Options for notes and for removing settings, for kinds with a `set` of their own. Contains the patch of the spec.
#[derive(Clone, Debug)]
pub struct NotesArgs<K>(pub Value, PhantomData<K>);

impl<K: Resource> Args for NotesArgs<K> {
    fn augment_args(command: Command) -> Command {
        command.args(flags()).arg(unset())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<K: Resource> FromArgMatches for NotesArgs<K> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut patch = json!({});
        take(&mut patch, matches);
        let about = KindInfo::of(K::KIND).expect("a kind with a spec is declared");
        for field in matches.get_many::<String>("unset").into_iter().flatten() {
            unset_field(about, &mut patch, field)?;
        }
        Ok(Self(patch, PhantomData))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
