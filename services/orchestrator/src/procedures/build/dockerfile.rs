//! Finds the images that a Dockerfile names, and puts the disks of a builder in their place. Podman reads all the rest.

use std::collections::BTreeMap;

use acp_wire_model::{container::words, program::BUILD_DISK};

/// Maximum number of different images. Each is a disk of the builder.
const BASES_MAX: usize = 12;

/// Maximum length of an argument's value. Values that name each other could otherwise double with each line.
const VALUE_BYTES_MAX: usize = 4096;

/// Arguments that every Dockerfile has, after `BUILD` and after `TARGET`.
const PLATFORM: [(&str, &str); 3] = [("PLATFORM", "linux/amd64"), ("OS", "linux"), ("ARCH", "amd64")];

/// A Dockerfile for a builder.
#[derive(Debug, Default)]
pub(super) struct Dockerfile {
    /// Its text up to the end of the target. Lines keep their numbers.
    pub(super) text: String,
    /// The images, in the order of their disks.
    pub(super) bases: Vec<String>,
    /// Number of the first line with a here-document or `--link`.
    pub(super) newer_syntax: Option<usize>,
}

/// Returns the name of the disk with an image. No name is the beginning of another.
pub(super) fn disk_name(number: usize) -> String {
    format!("base{number:02}")
}

#[derive(Debug, Default)]
struct Parser {
    result: Dockerfile,
    /// Arguments from before the first stage.
    values: BTreeMap<String, String>,
    /// Names of the stages so far, in lower case.
    stages: Vec<Option<String>>,
}

/// Parses a Dockerfile with the values of its arguments.
pub(super) fn parse(text: &str, args: &BTreeMap<String, String>, target: Option<&str>) -> Result<Dockerfile, String> {
    let platform = |side| PLATFORM.map(|(name, value)| (format!("{side}{name}"), value.to_owned()));
    let mut parser =
        Parser { values: ["BUILD", "TARGET"].into_iter().flat_map(platform).collect(), ..Parser::default() };
    let (mut lines, target) =
        (text.trim_start_matches('\u{feff}').lines().zip(1..).peekable(), target.map(str::to_lowercase));
    let is_directive = |line: &str| line.replace(' ', "") == "#escape=`";
    let escape = if text.lines().take_while(|line| line.starts_with('#')).any(is_directive) { '`' } else { '\\' };
    while let Some((first, number)) = lines.next() {
        let is_blank = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
        let (mut raw, mut whole) =
            (format!("{first}\n"), if is_blank(first) { "" } else { first }.trim_end().to_owned());
        while let Some((line, _number)) = lines.next_if(|_next| whole.ends_with(escape)) {
            raw.extend([line, "\n"]);
            if !is_blank(line) {
                whole.pop();
                whole.push_str(line.trim_end());
            }
        }
        let parts: Vec<&str> = whole.split_whitespace().collect();
        let at = |reason: String| format!("line {number}: {reason}");
        match parts.first().map(|verb| verb.to_uppercase()).as_deref() {
            Some("FROM") if target.is_some() && parser.stages.last() == Some(&target) => break,
            Some("FROM") => raw = parser.stage(&parts[1..]).map_err(at)? + &"\n".repeat(raw.lines().count()),
            Some("ARG") if parser.stages.is_empty() => parser.declare(&whole, args).map_err(at)?,
            Some("ADD" | "COPY" | "RUN") => {
                raw = parser.replace_sources(raw, &parts[1..]).map_err(at)?;
                let ends: Vec<&str> = parts.iter().filter_map(|part| end_of_document(part)).collect();
                if !ends.is_empty()
                    || parts[1..]
                        .iter()
                        .take_while(|part| part.starts_with("--"))
                        .any(|part| part.starts_with("--link"))
                {
                    parser.result.newer_syntax.get_or_insert(number);
                }
                for end in ends {
                    lines
                        .by_ref()
                        .inspect(|(line, _number)| raw.extend([*line, "\n"]))
                        .find(|(line, _number)| line.trim() == end);
                }
            }
            _ => {}
        }
        parser.result.text.push_str(&raw);
    }
    match (parser.stages.last(), &target) {
        (None, _) => Err("it has no line with FROM".to_owned()),
        (Some(last), Some(name)) if *last != target => Err(format!("it has no stage {name}; give another target")),
        _ => Ok(parser.result),
    }
}

/// Returns the line that ends the here-document which a word like `<<EOF` begins.
fn end_of_document(word: &str) -> Option<&str> {
    let end = word
        .trim_start_matches(|c: char| c.is_ascii_digit())
        .strip_prefix("<<")?
        .trim_start_matches('-')
        .trim_matches(['"', '\'']);
    end.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_').then_some(end)
}

impl Parser {
    fn declare(&mut self, line: &str, args: &BTreeMap<String, String>) -> Result<(), String> {
        for word in words(line).map_err(|error| error.to_string())?.iter().skip(1) {
            let (name, usual) = word.split_once('=').map_or((word.as_str(), None), |(name, usual)| (name, Some(usual)));
            if let Some(value) = args.get(name).cloned().or_else(|| usual.map(|usual| self.expand(usual))) {
                self.values.insert(name.to_owned(), value);
            }
        }
        Ok(())
    }

    /// Replaces `$NAME`, `${NAME}`, `${NAME:-TEXT}` and `${NAME:+TEXT}`.
    fn expand(&self, text: &str) -> String {
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let (mut done, mut rest) = (String::new(), text.to_owned());
        while let Some((before, after)) = rest.split_once('$').filter(|_| done.len() <= VALUE_BYTES_MAX) {
            let mut depth = 0;
            let close = after.find(|c| {
                depth += i32::from(c == '{') - i32::from(c == '}');
                depth == 0
            });
            let (inner, after) = match close.filter(|_| after.starts_with('{')) {
                Some(close) => (&after[1..close], &after[close + 1..]),
                None => after.split_at(after.find(|c| !is_in_name(c)).unwrap_or(after.len())),
            };
            let (name, rule) = inner.split_at(inner.find(|c| !is_in_name(c)).unwrap_or(inner.len()));
            let value = self.values.get(name).map_or("", String::as_str);
            let (value, other) = match (rule.trim_start_matches(':').split_at_checked(1), value.is_empty()) {
                (Some(("-", other)), true) | (Some(("+", other)), false) => ("", other),
                _ => (value, ""),
            };
            done.extend([before, value]);
            rest = [other, after].concat();
        }
        done + &rest
    }

    /// Begins a stage, and returns its new line.
    fn stage(&mut self, parts: &[&str]) -> Result<String, String> {
        let (flags, parts) = parts.split_at(parts.iter().take_while(|part| part.starts_with("--")).count());
        if let Some(flag) = flags
            .iter()
            .find(|flag| !["--platform=linux/amd64", "--platform=amd64"].contains(&self.expand(flag).as_str()))
        {
            return Err(format!("{flag} is not supported; nodes only build for linux/amd64"));
        }
        let (base, name) = match parts {
            [base] => (base, None),
            [base, word, name] if word.eq_ignore_ascii_case("as") => (base, Some(name.to_lowercase())),
            _ => return Err("write FROM IMAGE, or FROM IMAGE AS NAME".to_owned()),
        };
        let base = self.source(base)?;
        let line = name.as_ref().map_or_else(|| format!("FROM {base}"), |name| format!("FROM {base} AS {name}"));
        self.stages.push(name);
        Ok(line)
    }

    /// Replaces the images in `--from=IMAGE` and `--mount=from=IMAGE`.
    fn replace_sources(&mut self, mut raw: String, parts: &[&str]) -> Result<String, String> {
        let flags = parts.iter().map_while(|part| part.strip_prefix("--"));
        for given in flags
            .flat_map(|flag| flag.trim_start_matches("mount=").split(','))
            .filter_map(|option| option.strip_prefix("from="))
        {
            // The arguments of a stage can name another stage.
            if !self.expand(given).is_empty() {
                raw = raw.replacen(&format!("from={given}"), &format!("from={}", self.source(given)?), 1);
            }
        }
        Ok(raw)
    }

    /// Returns the disk for an image. Stages and `scratch` stay as they are.
    fn source(&mut self, given: &str) -> Result<String, String> {
        let (base, bases) = (self.expand(given).replace(['"', '\''], ""), &mut self.result.bases);
        if base.is_empty() {
            return Err(format!("{given} is empty; give that argument a value"));
        } else if base == "scratch" || base.parse::<usize>().is_ok() || self.stages.contains(&Some(base.to_lowercase()))
        {
            return Ok(base.to_lowercase());
        } else if !bases.contains(&base) && bases.len() == BASES_MAX {
            return Err(format!("a build can use at most {BASES_MAX} images"));
        }
        let number = bases.iter().position(|known| *known == base).unwrap_or(bases.len());
        bases.extend((number == bases.len()).then_some(base));
        Ok(format!("{BUILD_DISK}{}", disk_name(number)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str, target: Option<&str>) -> Result<Dockerfile, String> {
        parse(text, &BTreeMap::from([("V".to_owned(), "2".to_owned())]), target)
    }

    #[test]
    fn images_become_disks_and_lines_keep_their_numbers() {
        let text = "ARG V=1 BASE=\"go:${V}\" NONE\nfrom --platform=$BUILDPLATFORM \\\n# note\n $BASE as Build\nRUN a \\\nFROM b\n\
                    FROM ${NONE:-box:$V}${V:+-slim}\nCOPY --from=Build a b\nCOPY --from=go:2 a b\n\
                    RUN --mount=type=bind,from=tools,target=/t x\n";
        let found = parsed(text, None).expect("valid");
        assert_eq!(found.bases, ["go:2", "box:2-slim", "tools"]);
        let expected = "FROM acp-disk:base00 AS build\n\n\nRUN a \\\nFROM b\nFROM acp-disk:base01\nCOPY --from=build a b\n\
                        COPY --from=acp-disk:base00 a b\nRUN --mount=type=bind,from=acp-disk:base02,target=/t x\n";
        assert_eq!(found.text.split_once('\n').map(|(_first, rest)| rest), Some(expected));
        assert_eq!(parsed(text, Some("BUILD")).expect("valid").bases, ["go:2"]);
    }

    #[test]
    fn a_here_document_names_no_image() {
        let text = "FROM scratch\nRUN python3 <<-'END'\nfrom os import path\n\tEND\nRUN echo $((1<<2))\nFROM box\n";
        let found = parsed(text, None).expect("valid");
        assert_eq!((found.bases, found.newer_syntax), (vec!["box".to_owned()], Some(2)));
        assert_eq!(found.text, text.replace("box", "acp-disk:base00"));
    }

    #[test]
    fn errors_name_their_line() {
        for (text, target, expected) in [
            ("RUN a", None, "it has no line with FROM"),
            ("FROM a", Some("b"), "it has no stage b"),
            ("\nFROM $V", None, "line 2: $V is empty"),
            ("FROM --platform=linux/arm64 a", None, "line 1: --platform=linux/arm64 is not supported"),
        ] {
            let reason = parsed(text, target).expect_err(text);
            assert!(reason.starts_with(expected), "{reason}");
        }
        parsed(&format!("ARG A=a\n{}FROM a$", "ARG A=$A$A\n".repeat(99)), None)
            .expect("values do not grow without end");
    }
}
