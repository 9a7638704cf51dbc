//! Decides which files the linters of scripts check.

use std::{collections::BTreeSet, path::Path};

use crate::tidy::File;

/// List of the scripts that are not checked. It is a file, because a shallow clone cannot tell the age of a script.
pub(crate) const EXEMPTIONS: &str = ".config/exempt-scripts.txt";

/// Language of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Language {
    Python,
    Shell,
}

impl Language {
    /// Detects the language from the extension, or else from the first line.
    fn of(file: &File) -> Option<Self> {
        match Path::new(&file.path).extension().and_then(|extension| extension.to_str()) {
            Some("py" | "pyi") => Some(Self::Python),
            Some("sh" | "bash") => Some(Self::Shell),
            _ => {
                // The interpreter may be an argument of `env` or `busybox`.
                let first_line = file.text.lines().next()?.strip_prefix("#!")?;
                first_line.split_whitespace().find_map(Self::of_interpreter)
            }
        }
    }

    fn of_interpreter(path: &str) -> Option<Self> {
        match path.rsplit('/').next()? {
            "sh" | "bash" | "dash" | "ash" => Some(Self::Shell),
            program => program.starts_with("python").then_some(Self::Python),
        }
    }
}

/// Returns the paths of the scripts in a language that are not exempt.
pub(crate) fn to_check(files: &[File], language: Language) -> Vec<String> {
    let exempt: BTreeSet<&str> = exemption_lines(files).collect();
    let scripts = files.iter().filter(|file| Language::of(file) == Some(language));
    scripts.filter(|file| !exempt.contains(file.path.as_str())).map(|file| file.path.clone()).collect()
}

/// Returns whether a file belongs to the tests.
pub(crate) fn is_test(path: &str) -> bool {
    path.rsplit('/').skip(1).any(|directory| directory == "tests")
}

/// Finds exemptions whose file is gone. A new file with that name would not be checked.
pub(crate) fn stale_exemptions(files: &[File]) -> Vec<String> {
    let stale = exemption_lines(files).filter(|line| is_stale(line, files));
    stale.map(|path| format!("{EXEMPTIONS}: {path} does not exist; remove its line")).collect()
}

/// Returns the text of the list without the exemptions whose file is gone.
pub(super) fn without_stale_exemptions(files: &[File]) -> String {
    exemption_lines(files).filter(|line| !is_stale(line, files)).flat_map(|line| [line, "\n"]).collect()
}

fn exemption_lines(files: &[File]) -> impl Iterator<Item = &str> {
    files.iter().filter(|file| file.path == EXEMPTIONS).flat_map(|list| list.text.lines())
}

fn is_stale(line: &str, files: &[File]) -> bool {
    let is_path = !line.is_empty() && !line.starts_with('#');
    is_path && !files.iter().any(|file| file.path == line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> File {
        File { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn a_script_is_found_by_its_extension_or_its_first_line() {
        for (path, text, language) in [
            ("a.py", "", Some(Language::Python)),
            ("a", "#!/usr/bin/env -S python3 -B\n", Some(Language::Python)),
            ("a.cgi", "#!/usr/bin/python3.11\n", Some(Language::Python)),
            ("a.sh", "", Some(Language::Shell)),
            ("a", "#! /bin/bash -e\n", Some(Language::Shell)),
            ("a", "#!/bin/busybox sh\n", Some(Language::Shell)),
            ("a", "#!/usr/bin/perl\n", None),
            ("a.md", "# Example\n#!/bin/sh\n", None),
            ("a.rs", "#![doc = include_str!(\"../README.md\")]\n", None),
            ("a", "", None),
        ] {
            assert_eq!(Language::of(&file(path, text)), language, "{path}: {text}");
        }
    }

    #[test]
    fn only_listed_scripts_are_exempt() {
        let files = [file(EXEMPTIONS, "a/old.sh\n"), file("a/old.sh", ""), file("b/old.sh", ""), file("a/new.py", "")];
        assert_eq!(to_check(&files, Language::Shell), ["b/old.sh"]);
        assert_eq!(to_check(&files, Language::Python), ["a/new.py"]);
    }

    #[test]
    fn an_exemption_without_its_file_is_found_and_removed() {
        let files = [file(EXEMPTIONS, "# Comment\n\ngone.sh\nold.sh\n"), file("old.sh", "")];
        assert_eq!(stale_exemptions(&files), [format!("{EXEMPTIONS}: gone.sh does not exist; remove its line")]);
        assert_eq!(without_stale_exemptions(&files), "# Comment\n\nold.sh\n");
    }

    #[test]
    fn tests_are_the_files_below_a_directory_of_that_name() {
        assert!(["tests/a.py", "services/api/tests/b/a.py"].into_iter().all(is_test));
        assert!(!["deploy/tests", "contests/a.py"].into_iter().any(is_test));
    }
}
