//! Checks that the modules of the hypervisor import only downwards, and have no cycles. A module counts as one with its
//! submodules, except for the folders that group modules.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::Result;

use crate::command::{command, output, workspace};

const SOURCES: &str = "services/hypervisor/src/";

/// Layers from the top. All other modules are below these.
const LAYERS: [&[&str]; 5] =
    [&["lib", "start", "handlers", "schedules"], &["service"], &["operations"], &["guest"], &["host"]];

/// Folders whose files are separate modules.
const GROUPS: [&str; 2] = ["operations", "guest"];

/// The modules that each module imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns one line for each wrong import.
pub(super) fn findings() -> Result<String> {
    let mut imports = Imports::new();
    for path in output(command("find", &[SOURCES, "-name", "*.rs"]).current_dir(workspace()))?.lines() {
        let file = path.trim_start_matches(SOURCES).trim_end_matches(".rs");
        add(&mut imports, file, &fs::read_to_string(workspace().join(path))?);
    }
    Ok(wrong_imports(&imports))
}

/// Adds the paths in the code of a file that begin with `crate::`, or with a `super::` that leaves its module.
fn add(imports: &mut Imports, file: &str, text: &str) {
    let code: String = text
        .lines()
        .take_while(|line| *line != "mod tests {")
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    let (own, mut paths) = (module(&file.replace('/', "::")), Vec::new());
    let parent = file.rsplit_once('/').map_or_else(String::new, |(parent, _name)| parent.replace('/', "::") + "::");
    for (start, prefix) in [("crate::", ""), ("super::", parent.as_str())] {
        code.split(start).skip(1).for_each(|tree| expand(prefix, &mut tree.chars().peekable(), &mut paths));
    }
    let used =
        paths.iter().map(|path| module(path)).filter(|used| *used != own && used.starts_with(char::is_lowercase));
    imports.entry(own.clone()).or_default().extend(used);
}

/// Reads a path or a tree of paths, such as `a::{b, c::d}`.
fn expand(prefix: &str, rest: &mut std::iter::Peekable<std::str::Chars<'_>>, paths: &mut Vec<String>) {
    let mut path = prefix.to_owned();
    while rest.next_if(|letter| letter.is_whitespace()).is_some() {}
    path.extend(std::iter::from_fn(|| rest.next_if(|letter| letter.is_alphanumeric() || "_:".contains(*letter))));
    if !(path.is_empty() || path.ends_with("::")) || rest.next_if_eq(&'{').is_none() {
        return paths.extend(Some(path).filter(|path| path != prefix));
    }
    loop {
        expand(&path, rest, paths);
        if rest.find(|letter| ",}".contains(*letter)) != Some(',') {
            return;
        }
    }
}

fn module(path: &str) -> String {
    let depth = if GROUPS.iter().any(|group| path.starts_with(group)) { 2 } else { 1 };
    path.split("::").take(depth).collect::<Vec<_>>().join("::")
}

fn wrong_imports(imports: &Imports) -> String {
    let layer = |module: &str| {
        let top = module.split("::").next().unwrap_or_default();
        LAYERS.iter().position(|layer| layer.contains(&top)).unwrap_or(LAYERS.len())
    };
    let leads_to = |from: &String, to: &String| {
        let (mut open, mut seen) = (vec![from], BTreeSet::new());
        while let Some(next) = open.pop() {
            open.extend(imports.get(next).into_iter().flatten().filter(|used| seen.insert(*used)));
        }
        seen.contains(to)
    };
    let pairs = imports.iter().flat_map(|(module, used)| used.iter().map(move |used| (module, used)));
    let finding = |(module, used): (&String, &String)| match layer(used).cmp(&layer(module)) {
        std::cmp::Ordering::Less => Some(format!("hypervisor: {module} must not import {used}, which is above it\n")),
        std::cmp::Ordering::Equal if leads_to(used, module) => {
            Some(format!("hypervisor: {module} imports {used} in a cycle\n"))
        }
        _ => None,
    };
    pairs.filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upward_imports_and_cycles_are_found() {
        let mut imports = Imports::new();
        add(&mut imports, "guest/a", "use crate::{\n guest::{b::B, c},\n host,\n};\n// crate::start");
        add(&mut imports, "guest/a/inner", "use super::A;");
        assert_eq!(wrong_imports(&imports), "");
        add(&mut imports, "guest/b", "fn f() { super::a::g(); crate::service::h() }");
        let wrong = wrong_imports(&imports);
        assert!(
            wrong.contains("guest::b must not import service")
                && wrong.contains("guest::b imports guest::a in a cycle"),
            "{wrong}"
        );
    }
}
