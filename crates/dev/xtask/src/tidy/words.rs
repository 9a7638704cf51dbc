//! Rules for plain English in Rust files: types are nouns, and doc comments name their subject.

use super::File;

/// Words that are not nouns, besides those that end in "ed" or "ing": irregular participles, pronouns and adverbs.
const NOT_NOUNS: &str = "Begun Broken Done Found Frozen Heard Held Kept Known Left Made Met Proven Rebuilt Said Seen Sent \
    Shown Stood Taken Told Unknown Unsent Withdrawn Written About At Before Behind Few How Now One Somebody Then Thing \
    Things To Us What Where While Who Whose Why Within";

/// Nouns that end like participles, and two names that are usual in Rust.
const NOUNS: &str = "Feed Seed Speed Need Ring Keyring Timing Finding Ordering Mapping Ruling Setting Encoding Greeting String Warning Shared Named";

/// Words that stand for the subject of a doc comment instead of naming it.
const PRONOUNS: [&str; 6] = ["What", "Whatever", "Who", "Whoever", "Those", "It"];

pub(super) fn check(files: &[File]) -> Vec<String> {
    files.iter().filter(|file| file.is_rust()).flat_map(findings).collect()
}

fn findings(file: &File) -> Vec<String> {
    let (mut found, mut is_in_paragraph) = (Vec::new(), false);
    for (number, line) in file.text.lines().map(str::trim_start).enumerate() {
        if let Some(name) = type_name(line).filter(|name| !is_noun(name)) {
            found.push(file.at(number, &format!("the type {name} needs a noun that says what it contains")));
        }
        let doc = line.strip_prefix("/// ").or(line.strip_prefix("//! "));
        if let Some(word) = doc.map(first_word).filter(|word| !is_in_paragraph && PRONOUNS.contains(word)) {
            found.push(file.at(number, &format!("a doc comment begins with {word}; begin with its noun or a verb")));
        }
        is_in_paragraph = doc.is_some();
    }
    found
}

/// Returns the name of the type that a line declares.
fn type_name(line: &str) -> Option<&str> {
    let line = if line.starts_with("pub") { line.split_once(' ')?.1 } else { line };
    ["struct ", "enum ", "type ", "trait "].iter().find_map(|keyword| line.strip_prefix(keyword)).map(first_word)
}

fn first_word(text: &str) -> &str {
    text.split(|letter: char| !letter.is_alphanumeric()).next().unwrap_or_default()
}

/// Returns whether a name is a noun. Names of several words count as nouns.
fn is_noun(name: &str) -> bool {
    let is_in = |words: &str| words.split(' ').any(|word| word == name);
    let is_participle = name.ends_with("ed") || name.ends_with("ing");
    name.matches(char::is_uppercase).count() != 1 || is_in(NOUNS) || !(is_participle || is_in(NOT_NOUNS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(lines: &[&str]) -> usize {
        findings(&File { path: "a.rs".to_owned(), text: lines.join("\n") }).len()
    }

    #[test]
    fn types_are_nouns() {
        assert_eq!(count(&["pub(crate) struct Asked<T> {", "enum Held {", "type Sending = u8;", "pub struct Why;"]), 4);
        assert_eq!(count(&["struct PendingReport;", "pub enum Seed {", "struct KeptLayer;", "let asked = Asked;"]), 0);
    }

    #[test]
    fn a_paragraph_begins_with_its_subject() {
        assert_eq!(count(&["/// What is left.", "///", "/// It is small."]), 2);
        assert_eq!(count(&["/// Items that are left.", "/// It is small.", "// It is no doc comment."]), 0);
    }
}
