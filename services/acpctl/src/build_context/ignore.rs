//! The patterns of a `.dockerignore`. Unlike those of Git, they all begin at the top of the context.

/// Patterns in their order, each with its parts between slashes, and whether it is an exception.
#[derive(Debug)]
pub(super) struct Rules(Vec<(Vec<String>, bool)>);

impl Rules {
    pub(super) fn parse(text: &str) -> Self {
        let rule = |line: &str| {
            let (pattern, mut parts) = (line.trim_start_matches('!').trim(), Vec::new());
            for part in pattern.split('/') {
                match part {
                    "" | "." => {}
                    ".." => drop(parts.pop()),
                    // `**.log` also crosses directories.
                    _ if part.len() > 2 && part.starts_with("**") => {
                        parts.extend(["**".to_owned(), part[1..].to_owned()])
                    }
                    _ => parts.push(part.to_owned()),
                }
            }
            (!parts.is_empty()).then(|| (parts, line.starts_with('!')))
        };
        Self(
            text.trim_start_matches('\u{feff}')
                .lines()
                .filter(|line| !line.starts_with('#'))
                .map(str::trim)
                .filter_map(rule)
                .collect(),
        )
    }

    /// Returns whether a path is left out. The last pattern that matches it or one of its parents decides.
    pub(super) fn ignores(&self, path: &str) -> bool {
        let path: Vec<&str> = path.split('/').collect();
        self.0
            .iter()
            .rfind(|(pattern, _is_exception)| covers(pattern, &path))
            .is_some_and(|(_pattern, is_exception)| !is_exception)
    }

    /// Returns whether an exception may match something in an ignored directory. Otherwise that need not be readable.
    pub(super) fn may_keep_below(&self, directory: &str) -> bool {
        let leads_there = |pattern: &[String]| {
            pattern
                .iter()
                .take_while(|part| *part != "**")
                .zip(directory.split('/'))
                .all(|(part, name)| matches(part, name))
        };
        self.0.iter().any(|(pattern, is_exception)| *is_exception && leads_there(pattern))
    }
}

fn covers(pattern: &[String], path: &[&str]) -> bool {
    match pattern {
        [] => true,
        [last] if last == "**" => !path.is_empty(),
        [first, rest @ ..] if first == "**" => (0..path.len()).any(|skipped| covers(rest, &path[skipped..])),
        [first, rest @ ..] => {
            path.split_first().is_some_and(|(name, below)| matches(first, name) && covers(rest, below))
        }
    }
}

/// Matches one name against a pattern with `*`, `?`, `[a-z]`, `[^a-z]` and `\`.
fn matches(pattern: &str, name: &str) -> bool {
    let (mut rest, mut letters) = (pattern.chars(), name.chars());
    match (rest.next(), letters.next()) {
        (Some('*'), first) => matches(rest.as_str(), name) || (first.is_some() && matches(pattern, letters.as_str())),
        (None, None) => true,
        (None, Some(_)) | (Some(_), None) => false,
        (Some('['), Some(letter)) => rest.as_str().split_once(']').is_some_and(|(class, after)| {
            let members: Vec<char> = class.trim_start_matches('^').chars().collect();
            let is_in_range =
                members.windows(3).any(|range| range[1] == '-' && (range[0]..=range[2]).contains(&letter));
            (is_in_range || (letter != '-' && members.contains(&letter))) != class.starts_with('^')
                && matches(after, letters.as_str())
        }),
        (Some('\\'), letter) => rest.next() == letter && matches(rest.as_str(), letters.as_str()),
        (Some(wanted), Some(letter)) => (wanted == '?' || wanted == letter) && matches(rest.as_str(), letters.as_str()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_do_under_docker() {
        for (text, ignored, kept) in [
            ("*.md\n!README*.md\nREADME-secret.md", "a.md README-secret.md", "README.md docs/a.md"),
            ("# a\n/build/\n./tmp?", "build build/a/b tmp1", "src/build tmp #"),
            ("**/*.go\n*/*/temp*", "a.go a/b/c.go a/b/temp.txt", "a.gox a/temp"),
            ("logs/**\n**.pyc\n[^a-c]x\n\\*", "logs/a a/b.pyc dx *", "logs bx y"),
            ("*\n!src", ".env a/b", "src src/a"),
        ] {
            let rules = Rules::parse(text);
            assert!(ignored.split(' ').all(|path| rules.ignores(path)), "{text}");
            assert!(!kept.split(' ').any(|path| rules.ignores(path)), "{text}");
        }
        let rules = Rules::parse("*\n!src/*.c");
        assert!(rules.may_keep_below("src") && !rules.may_keep_below("data"));
    }
}
