//! Generates the reference of the Varlink API from `crates/wire/api`.

use acp_wire_api::{Flavor, Interface, MethodDescription};

/// Returns a section of Markdown for each interface: a table of its methods, and its definition.
pub(crate) fn sections() -> String {
    acp_wire_api::all().iter().map(section).collect()
}

fn section(interface: &Interface) -> String {
    let mut text = format!("\n## {}\n\n{}\n", interface.name, one_line(interface.doc));
    if !interface.methods.is_empty() {
        text.push_str("\n| method | replies | scope | callers | description |\n|---|---|---|---|---|\n");
    }
    text.extend(interface.methods.iter().map(row));
    format!("{text}\n```text\n{}\n```\n", interface.to_idl().trim_end())
}

fn row(method: &MethodDescription) -> String {
    let replies = match method.flavor {
        Flavor::Once => "once",
        Flavor::Stream => "stream",
        Flavor::Upgrade => "upgrade",
    };
    format!(
        "| `{}` | {replies} | {} | {} | {} |\n",
        method.short_name(),
        method.access.scope,
        method.access.callers.join(", "),
        one_line(method.doc)
    )
}

fn one_line(doc: &[&str]) -> String {
    doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
}
