//! The files of a project that its stack stores, so that a recovery can write them to the new node.

use std::{collections::BTreeMap, path::Path};

use acp_wire_api::orchestrator::stack::{LocalFile, StackSource};
use acp_wire_model::{
    share::can_be_granted,
    stack::{StackSpec, is_in_project},
};
use serde_json::{Value, json};

/// Stores the texts that the client has sent, the smallest first, while the spec has at most `bytes_max`. Returns the other paths.
pub fn store(stack: &mut StackSpec, source: &StackSource, bytes_max: usize) -> Vec<String> {
    let mut texts: Vec<_> =
        source.files.iter().filter(|(path, file)| file.text.is_some() && can_be_granted(path)).collect();
    texts.sort_by_key(|(_path, file)| file.text.as_ref().map(String::len));
    let mut left_out = Vec::new();
    loop {
        let files = texts.iter().map(|(path, file)| ((*path).clone(), (*file).clone())).collect();
        let stored = StackSource { directory: source.directory.clone(), files, ..StackSource::default() };
        stack.restores_source = !texts.is_empty();
        stack.source = stack.restores_source.then(|| json!(stored).to_string().into());
        let is_too_large = json!(stack).to_string().len() > bytes_max;
        match texts.pop_if(|_largest| is_too_large) {
            Some((path, _file)) => left_out.push(path.clone()),
            None => return left_out,
        }
    }
}

/// Returns the files that a recovery writes. `granted` are the paths of the stack's shares, whose files come from their backups.
///
/// A stack without stored files gets its resolved file, if a granted path shows that its directory was on the node.
pub fn to_restore(stack: &StackSpec, granted: &[String]) -> BTreeMap<String, LocalFile> {
    let mut files = match (stack.source.as_ref().filter(|_| stack.restores_source), &stack.config) {
        (Some(source), _) => serde_json::from_str::<StackSource>(source.reveal()).unwrap_or_default().files,
        (None, Some(config)) if granted.iter().any(|path| is_in_project(path, &stack.directory)) => {
            let file = LocalFile { text: compose_file(config.reveal()), ..LocalFile::default() };
            BTreeMap::from([(format!("{}/compose.yaml", stack.directory), file)])
        }
        (None, _) => BTreeMap::new(),
    };
    let is_granted = |path: &str| granted.iter().any(|share| Path::new(path).starts_with(share));
    files.retain(|path, file| file.text.is_some() && can_be_granted(path) && !is_granted(path));
    files
}

/// Returns a resolved project as a file that Docker Compose reads with the same result.
fn compose_file(config: &str) -> Option<String> {
    let mut document: Value = serde_json::from_str(config).ok()?;
    // The resolved project has both a variable and its value. A config may have either, and a secret only the variable.
    for (kind, surplus) in [("configs", "environment"), ("secrets", "content")] {
        let all = document.get_mut(kind).and_then(Value::as_object_mut).into_iter().flat_map(|all| all.values_mut());
        for definition in all.filter_map(Value::as_object_mut) {
            definition.remove(surplus);
        }
    }
    Some(format!("{document:#}\n").replace('$', "$$"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shop() -> StackSpec {
        let config = json!({ "services": { "db": { "command": "echo $HOME" } } }).to_string();
        StackSpec { directory: "/srv/shop".to_owned(), config: Some(config.into()), ..StackSpec::default() }
    }

    #[test]
    fn the_files_of_a_project_return_unless_a_share_has_them() {
        let files = json!({
            "/srv/shop/compose.yaml": { "text": "services:" }, "/srv/shop/.env": { "text": "A=1", "owner": "5:5" },
            "/srv/shop/sql/db.env": { "text": "B=2" }, "/srv/shop/huge": { "text": "x".repeat(2000) }, "/srv/shop/sql": { "digest": "1" },
        });
        let source = serde_json::from_value(json!({ "directory": "/srv/shop", "files": files })).expect("a source");
        let mut stack = shop();
        assert_eq!(store(&mut stack, &source, 1000), ["/srv/shop/huge"]);
        let restored = to_restore(&stack, &["/srv/shop/sql".to_owned()]);
        assert_eq!(Vec::from_iter(restored.keys()), ["/srv/shop/.env", "/srv/shop/compose.yaml"]);
        assert_eq!(restored["/srv/shop/.env"], source.files["/srv/shop/.env"]);
    }

    #[test]
    fn a_stack_without_stored_files_gets_its_resolved_file_only_if_it_was_on_the_node() {
        assert!(to_restore(&shop(), &["/films".to_owned()]).is_empty());
        let restored = to_restore(&shop(), &["/srv/shop/sql".to_owned()]);
        assert!(restored["/srv/shop/compose.yaml"].text.as_ref().is_some_and(|text| text.contains("echo $$HOME")));
    }
}
