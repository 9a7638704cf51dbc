//! Rules for Rust files: unfinished code, sleeping tests, tests that are never built.

use std::collections::BTreeMap;

use super::File;

/// Text that no file may contain. It is assembled here so that this file does not match.
const LEFT_OPEN: [(&str, &str); 5] = [
    (concat!("todo", "!("), "a stub"),
    (concat!("unimplemented", "!("), "a stub"),
    (concat!("dbg", "!("), "a debugging aid"),
    (concat!("#[", "ignore]"), "a test that is ignored without a reason"),
    (concat!("FIX", "ME"), "a defect left open"),
];

/// Folders that may sleep: the implementation of waiting, and tools.
const WAITING: [&str; 3] = ["crates/dev", "crates/io", "tests/e2e"];

/// Number of sleeps that are left in each folder. Others use `until` or `Backoff` of `acp_io_rpc`, or a
/// `Reconciler`: these have named bounds and report why they wait. Lower a number when you replace a sleep.
const SLEEPS_LEFT: [(&str, usize); 12] = [
    ("crates/client", 4),
    ("services/acpctl", 4),
    ("services/agent", 9),
    ("services/api", 2),
    ("services/cluster", 14),
    ("services/framework", 4),
    ("services/hub", 4),
    ("services/hypervisor", 15),
    ("services/network", 2),
    ("services/storage", 9),
    ("services/telemetry", 8),
    ("services/vmm", 8),
];

pub(super) fn check(files: &[File]) -> Vec<String> {
    let rust = files.iter().filter(|file| file.is_rust());
    let mut findings: Vec<String> = rust.flat_map(|file| [left_open(file), sleeps(file)].concat()).collect();
    findings.extend(waits(files));
    findings.extend(lost_tests(files));
    findings
}

fn left_open(file: &File) -> Vec<String> {
    let lines = file.text.lines().enumerate();
    lines
        .filter_map(|(number, line)| {
            let (word, what) = LEFT_OPEN.iter().find(|(word, _)| line.contains(word))?;
            Some(file.at(number, &format!("{word} is {what}")))
        })
        .collect()
}

/// Finds sleeps in tests, which must use `acp_dev_wait::wait_for` instead. Tests in a source file follow its
/// `#[cfg(test)]`.
fn sleeps(file: &File) -> Vec<String> {
    let mut in_tests = file.path.starts_with("tests/") || file.path.contains("/tests/");
    let mut found = Vec::new();
    for (number, line) in file.text.lines().enumerate() {
        in_tests |= line.starts_with("#[cfg(test)]");
        if in_tests && line.contains(concat!("sleep", "(")) {
            found.push(file.at(number, "a test that sleeps; wait for a condition with `acp_dev_wait::wait_for`"));
        }
    }
    found
}

/// Lists the sleeps of the folders that have more than [`SLEEPS_LEFT`] outside their tests.
fn waits(files: &[File]) -> Vec<String> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for file in files.iter().filter(|file| file.is_rust() && !file.path.contains("/tests/")) {
        let folder: Vec<&str> = file.path.split('/').take(2).collect();
        let folder = folder.join("/");
        let code = file.text.lines().take_while(|line| !line.starts_with("#[cfg(test)]")).enumerate();
        let sleeps =
            code.filter(|(_, line)| !WAITING.contains(&folder.as_str()) && line.contains(concat!("sleep", "(")));
        let sleeps = sleeps.map(|(number, _)| file.at(number, "sleeps; use `acp_io_rpc::until` or a `Reconciler`"));
        found.entry(folder.clone()).or_default().extend(sleeps);
    }
    let left = |folder: &str| SLEEPS_LEFT.iter().find(|(known, _)| *known == folder).map_or(0, |(_, count)| *count);
    found.into_iter().filter(|(folder, sleeps)| sleeps.len() > left(folder)).flat_map(|(_, sleeps)| sleeps).collect()
}

/// Finds unit tests in libraries with `test = false`, because cargo never builds them.
fn lost_tests(files: &[File]) -> Vec<String> {
    let has_no_tests = |manifest: &&File| {
        let library = manifest.text.lines().skip_while(|line| *line != "[lib]").skip(1);
        library.take_while(|line| !line.starts_with('[')).any(|line| line == "test = false")
    };
    let manifests = files.iter().filter(|file| file.path.ends_with("/Cargo.toml")).filter(has_no_tests);
    let sources: Vec<String> = manifests.map(|manifest| manifest.path.replace("Cargo.toml", "src/")).collect();
    let is_test = |line: &str| ["#[test]", "#[tokio::test"].iter().any(|start| line.trim_start().starts_with(start));
    let mut found = Vec::new();
    for file in files.iter().filter(|file| sources.iter().any(|folder| file.path.starts_with(folder))) {
        if let Some(number) = file.text.lines().position(is_test) {
            found.push(file.at(number, "this test never runs; move it to tests/, or remove `test = false` from [lib]"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> File {
        File { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn a_sleep_is_found_in_tests_only() {
        let sleep = concat!("sleep", "(1)");
        let text = format!("fn f() {{\n{sleep}\n}}\n#[cfg(test)]\nfn t() {{\n{sleep}\n}}\n");
        assert_eq!(sleeps(&file("crates/a/src/lib.rs", &text)).len(), 1);
        assert_eq!(sleeps(&file("crates/a/tests/it.rs", &text)).len(), 2);
    }

    #[test]
    fn a_folder_gets_no_further_sleeps() {
        let sleep = concat!("sleep", "(1);\n");
        let text = |count| format!("{}#[cfg(test)]\n{sleep}", sleep.repeat(count));
        let (name, left) = SLEEPS_LEFT[0];
        let in_folder = |folder: &str, count| waits(&[file(&format!("{folder}/src/a.rs"), &text(count))]).len();
        assert_eq!([in_folder(name, left), in_folder(name, left + 1)], [0, left + 1]);
        assert_eq!([in_folder("services/dns", 1), in_folder("crates/io", 1)], [1, 0]);
    }

    #[test]
    fn a_unit_test_that_is_never_built_is_found() {
        let found = |manifest: &str| {
            let test = |path| file(path, "#[tokio::test]\n");
            lost_tests(&[file("a/Cargo.toml", manifest), test("a/src/lib.rs"), test("a/tests/it/main.rs")]).len()
        };
        assert_eq!(found("[lib]\ndoctest = false\ntest = false\n"), 1);
        assert_eq!(found("[lib]\ndoctest = false\n\n[[bin]]\ntest = false\n"), 0);
    }
}
