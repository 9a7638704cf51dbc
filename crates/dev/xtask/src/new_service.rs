//! `new-service`: creates the folder of a new daemon, with the files that every service has, ready to compile.

use std::fs;

use anyhow::{Context as _, Result, bail, ensure};

use crate::{command::workspace, out};

/// Template files. `@noun@` and `@Noun@` are replaced by the service's noun.
const TEMPLATE: [(&str, &str); 6] = [
    ("Cargo.toml", include_str!("../templates/service/Cargo.toml.in")),
    ("README.md", include_str!("../templates/service/README.md.in")),
    ("src/lib.rs", include_str!("../templates/service/lib.rs.in")),
    ("src/config.rs", include_str!("../templates/service/config.rs.in")),
    ("src/service.rs", include_str!("../templates/service/service.rs.in")),
    ("tests/it/main.rs", include_str!("../templates/service/it.rs.in")),
];

/// Places that list all daemons: the file, the text before which to insert, and the new line. `@user@` is an unused
/// user number.
const PLACES: [(&str, &str, &str); 6] = [
    (
        TABLE,
        "];\n\n/// Nouns of a node's daemons",
        "    Daemon { noun: \"@noun@\", purpose: \"purpose in half a sentence\", user: @user@, ..PLAIN },\n",
    ),
    ("services/acp/src/daemons.rs", "    (\"acp-vmm\"", "    (\"acp-@noun@\", acp_@noun@::main),\n"),
    ("services/acp/Cargo.toml", "acp-vmm.workspace", "acp-@noun@.workspace = true\n"),
    ("Cargo.toml", "acp-vmm = {", "acp-@noun@ = { path = \"services/@noun@\" }\n"),
    ("crates/dev/lab/src/node_vm.rs", "\"webapi\"", "\"@noun@\", "),
    ("docs/SUMMARY.md", "  - [orchestrator]", "  - [@noun@](internals/services/@noun@.md)\n"),
];

/// Page of the manual that includes the README of the service.
const PAGE: &str = "{{#include ../../../services/@noun@/README.md}}\n";

/// The list of daemons.
const TABLE: &str = "crates/wire/api/src/daemons.rs";

/// Maximum length of the noun, because sockets and users are named after it.
const NOUN_BYTES_MAX: usize = 16;

/// Creates `services/<noun>`.
pub(crate) fn make(noun: &str) -> Result<()> {
    let good = !noun.is_empty() && noun.len() <= NOUN_BYTES_MAX && noun.bytes().all(|byte| byte.is_ascii_lowercase());
    ensure!(good, "{noun:?} is not a valid noun for a service: use 1 to {NOUN_BYTES_MAX} lowercase letters");
    let folder = workspace().join("services").join(noun);
    if folder.exists() {
        bail!("{} already exists", folder.display());
    }
    for (path, template) in TEMPLATE {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().expect("a file has a parent directory"))?;
        fs::write(&path, fill(template, noun)).with_context(|| format!("cannot write {}", path.display()))?;
    }
    let page = workspace().join(format!("docs/internals/services/{noun}.md"));
    fs::write(&page, fill(PAGE, noun)).with_context(|| format!("cannot write {}", page.display()))?;
    let user = next_user(&fs::read_to_string(workspace().join(TABLE))?).to_string();
    for (path, before, line) in PLACES {
        let path = workspace().join(path);
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let line = fill(line, noun).replace("@user@", &user);
        fs::write(&path, text.replacen(before, &format!("{line}{before}"), 1))?;
    }
    out::line(format_args!(
        "services/{noun} is ready: it compiles and starts with a node; continue with docs/checklists/new-service.md"
    ));
    Ok(())
}

/// Returns the number after the highest user number in the list.
fn next_user(table: &str) -> u32 {
    let numbers = table.split("user: ").skip(1).filter_map(|rest| rest.split(',').next()?.parse::<u32>().ok());
    numbers.max().unwrap_or_default() + 1
}

fn fill(template: &str, noun: &str) -> String {
    let (first, rest) = noun.split_at(1);
    template.replace("@noun@", noun).replace("@Noun@", &(first.to_ascii_uppercase() + rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_placeholder_of_the_template_is_filled() {
        for (path, template) in TEMPLATE {
            let filled = fill(template, "mirror");
            assert!(!filled.contains('@') && filled.ends_with('\n'), "{path}:\n{filled}");
        }
    }

    #[test]
    fn each_insertion_point_exists_exactly_once() {
        for (path, before, _line) in PLACES {
            let text = fs::read_to_string(workspace().join(path)).expect(path);
            assert_eq!(text.matches(before).count(), 1, "{path}: {before:?}");
        }
        let table = fs::read_to_string(workspace().join(TABLE)).expect(TABLE);
        assert!(next_user(&table) > 11 && !table.contains(&format!("user: {},", next_user(&table))));
    }

    #[test]
    fn a_noun_consists_of_lowercase_letters() {
        for bad in ["", "Mirror", "a-b", "../x", "mirrormirrormirror"] {
            assert!(make(bad).is_err(), "{bad}");
        }
    }
}
