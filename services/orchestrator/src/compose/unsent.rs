//! Finds the input of a project that Docker Compose would not get. It would take a default in its place, without an error.

use std::path::Path;

use acp_wire_api::orchestrator::stack::StackSource;

/// Returns whether the dynamic loader could read a variable. Docker Compose does not get these.
pub(super) fn is_for_loader(variable: &str) -> bool {
    variable.starts_with("LD_")
}

/// Returns why a file cannot be read, if the client has it and has not sent its text.
pub(super) fn file(source: &StackSource, path: &str) -> Option<String> {
    source.files.get(path).filter(|file| file.text.is_none() && file.mode.is_some()).map(|_unsent| {
        format!(
            "cannot read {path}: it must be a regular file of at most 256 KiB in UTF-8; to convert Latin-1: iconv -f latin1 -t utf8"
        )
    })
}

/// Returns the reason if one of the files that Docker Compose finds by itself, or a variable, would be missing.
pub(super) fn input(source: &StackSource) -> Option<String> {
    let is_read = |path: &&String| {
        let name = Path::new(path).file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_on_top = Path::new(path).parent() == Some(Path::new(&source.directory));
        let stem = name.strip_suffix(".yaml").or(name.strip_suffix(".yml")).unwrap_or_default();
        let is_usual = ["compose", "compose.override"].contains(&stem.trim_start_matches("docker-"));
        [&source.compose_files, &source.env_files].iter().any(|named| named.contains(path))
            || (name == ".env" && (!is_on_top || source.env_files.is_empty()))
            || (is_usual && is_on_top && source.compose_files.is_empty())
    };
    let is_used = |name: &&String| {
        let mut texts = source.files.values().filter_map(|file| file.text.as_ref());
        texts.any(|text| text.contains(&format!("${name}")) || text.contains(&format!("${{{name}")))
    };
    source.files.keys().filter(is_read).find_map(|path| file(source, path)).or_else(|| {
        let name = source.variables.keys().filter(|name| is_for_loader(name)).find(is_used)?;
        Some(format!("cannot pass the variable {name}, because it begins with LD_; rename it, or set it only in .env"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn refusal(unsent: &str, more: Value) -> Option<String> {
        let files = json!({ "/shop/compose.yaml": { "text": "a: ${LD_KEY:-b}" } });
        let mut source = json!({ "directory": "/shop", "files": files });
        source["files"][unsent] = json!({ "mode": 0o644 });
        acp_wire_model::merge(&mut source, &more);
        input(&serde_json::from_value(source).expect("a source"))
    }

    #[test]
    fn input_that_docker_compose_would_skip_is_refused() {
        for path in ["/shop/.env", "/shop/part/.env", "/shop/compose.yaml", "/shop/docker-compose.override.yml"] {
            assert!(refusal(path, json!({})).is_some_and(|reason| reason.contains(path)), "{path}");
        }
        assert!(refusal("/shop/live", json!({ "env_files": ["/shop/live"] })).is_some());
        assert!(refusal("/shop/logo.png", json!({ "variables": { "LD_KEY": "c" } })).is_some());
        assert_eq!(refusal("/shop/logo.png", json!({ "variables": { "LD_PRELOAD": "c" } })), None);
        assert_eq!(refusal("/shop/.env", json!({ "env_files": ["/shop/live"] })), None);
    }
}
