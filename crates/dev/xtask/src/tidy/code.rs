//! Rules for Rust files: length of files and functions, unfinished code, sleeping tests, tests that are never built.

use std::collections::BTreeMap;

use super::File;

/// Maximum lines of a file. Longer files do more than one thing.
const FILE_LINES_MAX: usize = 500;
/// Maximum lines of a function. One function in a hundred may be longer.
const FUNCTION_LINES_MAX: usize = 80;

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
    let mut findings: Vec<String> =
        rust.flat_map(|file| [length(file), left_open(file), sleeps(file)].concat()).collect();
    findings.extend(waits(files));
    findings.extend(lost_tests(files));
    let functions: Vec<_> = functions(files).collect();
    let long: Vec<_> = functions.iter().filter(|function| function.lines > FUNCTION_LINES_MAX).collect();
    if long.len() * 100 > functions.len() {
        findings.extend(long.iter().map(|f| {
            format!("{}: {} lines: more than 1 in 100 functions is longer than {FUNCTION_LINES_MAX}", f.name, f.lines)
        }));
    }
    findings
}

fn length(file: &File) -> Vec<String> {
    let lines = file.text.lines().count();
    let too_long = lines > FILE_LINES_MAX;
    too_long.then(|| format!("{}: {lines} lines, more than {FILE_LINES_MAX}", file.path)).into_iter().collect()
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

struct Function {
    name: String,
    lines: usize,
}

/// Finds functions in formatted code: from the line with `fn` to the closing brace in the same column.
fn functions(files: &[File]) -> impl Iterator<Item = Function> {
    files.iter().filter(|file| file.is_rust()).flat_map(|file| {
        let lines: Vec<&str> = file.text.lines().collect();
        let starts = (0..lines.len()).filter(|at| is_function(lines[*at])).collect::<Vec<_>>();
        starts.into_iter().filter_map(move |start| {
            let indent = lines[start].len() - lines[start].trim_start().len();
            let close = format!("{}}}", " ".repeat(indent));
            let length = lines[start..].iter().position(|line| *line == close)? + 1;
            Some(Function { name: file.at(start, lines[start].trim()), lines: length })
        })
    })
}

fn is_function(line: &str) -> bool {
    let words = line.trim_start();
    let rest = words
        .strip_prefix("pub(crate) ")
        .or(words.strip_prefix("pub(super) "))
        .or(words.strip_prefix("pub "))
        .unwrap_or(words);
    let rest = rest.strip_prefix("const ").unwrap_or(rest);
    let rest = rest.strip_prefix("async ").unwrap_or(rest);
    rest.starts_with("fn ") && !line.ends_with(';') && !line.ends_with('}')
}

/// Summarises the sizes of functions and files for the report.
pub(super) fn statistics(files: &[File]) -> String {
    let mut functions: Vec<usize> = functions(files).map(|function| function.lines).collect();
    let mut lines: Vec<usize> =
        files.iter().filter(|file| file.is_rust()).map(|file| file.text.lines().count()).collect();
    functions.sort_unstable();
    lines.sort_unstable();
    let middle = |sorted: &[usize]| sorted.get(sorted.len() / 2).copied().unwrap_or_default();
    let long = functions.iter().filter(|length| **length > FUNCTION_LINES_MAX).count();
    format!(
        "{} Rust files, median {} lines, longest {}; {} functions, median {} lines, {long} above {FUNCTION_LINES_MAX}",
        lines.len(),
        middle(&lines),
        lines.last().copied().unwrap_or_default(),
        functions.len(),
        middle(&functions),
    )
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

    #[test]
    fn functions_are_measured_to_their_brace() {
        let text =
            "impl A {\n    pub(crate) async fn f() {\n        g();\n    }\n}\nfn h() {\n}\ntrait T { fn x(); }\n";
        let files = [file("a.rs", text)];
        let found: Vec<_> = functions(&files).map(|function| function.lines).collect();
        assert_eq!(found, [3, 2]);
    }
}
