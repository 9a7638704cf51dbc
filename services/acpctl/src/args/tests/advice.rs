//! Checks that all commands in docs, help texts, messages and web pages are valid.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::{
    Command,
    error::{ContextKind, ErrorKind},
};

use super::Cli;

/// Files and folders with commands: docs, sources, and the sources of the web pages.
const PLACES: [&str; 4] = ["README.md", "docs", "crates", "services"];

/// Folders that are skipped: generated files, old decisions, and tests, which contain invalid commands on purpose.
const SKIPPED: [&str; 7] = ["target", "node_modules", "dist", "tests", "dev", "golden", "adr"];

/// Values for placeholders in sources and docs. All other placeholders are replaced with a name.
const VALUES: [(&str, &str); 32] = [
    ("list", "ports"),
    ("command", "status"),
    ("kind", "network"),
    ("settings", " --nat=no"),
    ("keep", "3"),
    ("room", "3"),
    ("index", "17"),
    ("address", "10.0.0.1"),
    ("member", "10.0.0.1"),
    ("port", "9932"),
    ("id", "00000000-0000-0000-0000-000000000001"),
    ("uid", "00000000-0000-0000-0000-000000000001"),
    ("size", "1GiB"),
    ("bytes", "1GiB"),
    ("before", FULL_NAME),
    ("pool/name", FULL_NAME),
    ("pool/volume", FULL_NAME),
    ("system/name", FULL_NAME),
    ("file-or-url", "https://example.org/a.img"),
    ("act", "start"),
    ("verb", "start"),
    ("words", ""),
    ("scope", "read"),
    ("may", "read"),
    ("found", "1400"),
    ("time", "1h"),
    ("count", "3"),
    ("voters", "3"),
    ("hours", "3"),
    ("n", "3"),
    ("c", "3"),
    ("0", NAME),
];

/// Value for placeholders that stand for a name.
const NAME: &str = "web";

/// Alternative value for commands with names such as POOL/NAME.
const FULL_NAME: &str = "default/web";

/// Context of a command, which determines how strictly it is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// A complete command.
    Exact,
    /// A command that is mentioned, with or without its arguments.
    Mention,
    /// A command that may be followed by other words.
    Prose,
}

/// A command in a source or a page.
#[derive(Debug)]
struct Advice {
    place: String,
    text: String,
    form: Form,
}

#[test]
fn every_suggested_command_parses() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut all = of_help();
    for place in PLACES {
        collect(&root.join(place), &root, &mut all);
    }
    for remedy in acp_core_health::examples() {
        match (remedy.command.starts_with("acpctl "), &remedy.node) {
            (true, _) => {
                all.push(Advice { place: "a remedy of health".to_owned(), text: remedy.command, form: Form::Exact });
            }
            (false, host) => assert!(host.is_some(), "{} has to be typed on some host", remedy.command),
        }
    }
    assert!(all.len() > 500, "only {} commands were found", all.len());
    let mut command = super::command();
    let wrong = all.iter().filter_map(|advice| Some(format!("{}: {}", advice.place, problem(&mut command, advice)?)));
    let wrong: Vec<String> = wrong.collect();
    assert!(wrong.is_empty(), "{} of {} commands cannot be typed:\n{}", wrong.len(), all.len(), wrong.join("\n"));
}

/// Returns the error message if a command is invalid.
fn problem(command: &mut Command, Advice { text, form, .. }: &Advice) -> Option<String> {
    let mut refusal = |words: &[String]| {
        let read = command.try_get_matches_from_mut(words);
        read.and_then(|mut matches| Cli::read(&mut matches)).err()
    };
    // The program answers these before it parses them.
    if text.starts_with("acpctl help all") {
        return None;
    }
    let written = words(text);
    let names: Vec<usize> = (0..written.len()).filter(|place| written[*place] == NAME).collect();
    let mut first = None;
    // Each of the names may have to be one like POOL/NAME, so try all combinations.
    for full in 0..1_usize << names.len() {
        let mut words = written.clone();
        for (_bit, place) in names.iter().enumerate().filter(|(bit, _place)| full >> bit & 1 == 1) {
            words[*place] = FULL_NAME.to_owned();
        }
        let whole = refusal(&words)?;
        // An option may be mentioned without its value.
        let has_no_value = whole.kind() == ErrorKind::InvalidValue
            && whole.get(ContextKind::InvalidValue).is_some_and(|value| value.to_string().is_empty());
        let is_unfinished = has_no_value
            || matches!(
                whole.kind(),
                ErrorKind::MissingRequiredArgument
                    | ErrorKind::MissingSubcommand
                    | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
        // Only words can be the rest of a sentence, not options.
        let is_end = |end: usize| words[end..].iter().all(|word| word.starts_with(char::is_alphabetic));
        let is_said =
            *form == Form::Prose && (2..words.len()).any(|end| is_end(end) && refusal(&words[..end]).is_none());
        if !whole.use_stderr() || is_said || (is_unfinished && *form == Form::Mention) {
            return None;
        }
        let line = whole.to_string().lines().next().unwrap_or_default().to_owned();
        first.get_or_insert(format!("`{}`: {line}", words.join(" ")));
    }
    first
}

/// Returns the words of the first command in a text, with values instead of placeholders.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let (mut word, mut quote, mut is_open) = (String::new(), None, false);
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let is_name = |next: &char| next.is_alphanumeric() || matches!(next, '}' | ':');
        match (c, quote) {
            ('{' | '<', _) if rest.peek().is_some_and(is_name) => {
                let end = if c == '{' { '}' } else { '>' };
                let name: String = rest.by_ref().take_while(|c| *c != end).collect();
                let mut parts = value(name.split(':').next().unwrap_or_default()).split(' ');
                word.push_str(parts.next().unwrap_or_default());
                for part in parts {
                    words.push(std::mem::replace(&mut word, part.to_owned()));
                }
                is_open = true;
            }
            ('$', _) if rest.peek().is_some_and(|next| next.is_alphabetic()) => {
                let mut name = String::new();
                while let Some(next) = rest.next_if(|next| next.is_alphanumeric() || *next == '_') {
                    name.push(next);
                }
                word.push_str(value(&name));
                is_open = true;
            }
            (c, Some(open)) if c == open => quote = None,
            ('\'' | '"', None) => (quote, is_open) = (Some(c), true),
            ('\\', None) => {}
            (' ' | '\t', None) => {
                if is_open {
                    words.push(std::mem::take(&mut word));
                }
                is_open = false;
            }
            // The next characters are another command or a comment.
            ('|' | '>' | '<' | ';' | '&' | ')' | '(' | '`' | '\n', None) => break,
            ('#', None) if !is_open => break,
            (',' | '.' | ':', None)
                if rest.peek().is_none_or(|next| next.is_whitespace() || matches!(next, ')' | '`')) =>
            {
                break;
            }
            (c, _) => {
                word.push(c);
                is_open = true;
            }
        }
    }
    if is_open {
        words.push(word);
    }
    words.retain(|word| word.is_empty() || !word.chars().all(|c| c == '.'));
    words.into_iter().map(with_value).collect()
}

/// Replaces a word that stands for a value of the operator.
fn with_value(word: String) -> String {
    if word.strip_suffix(".pub").is_some() {
        return format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{}", "A".repeat(43));
    }
    // Example files do not exist here, so use an existing one.
    if [".sh", ".yaml"].iter().any(|end| word.ends_with(end)) {
        return "Cargo.toml".to_owned();
    }
    let is_placeholder = word.starts_with(|c: char| c.is_ascii_uppercase()) && !word.contains(char::is_lowercase);
    if is_placeholder { value(&word).to_owned() } else { word }
}

fn value(name: &str) -> &'static str {
    let name = name.to_lowercase();
    VALUES.iter().find(|(known, _)| *known == name).map_or(NAME, |(_, value)| value)
}

/// Returns the commands in help texts.
fn of_help() -> Vec<Advice> {
    let mut all = Vec::new();
    for (path, screen) in super::screens::all() {
        // A comment follows after several spaces.
        let examples = screen.lines().filter_map(|line| line.strip_prefix("  acpctl ")?.split("  ").next());
        let place = format!("the example of {path}");
        all.extend(examples.map(|text| Advice {
            place: place.clone(),
            text: format!("acpctl {text}"),
            form: Form::Exact,
        }));
    }
    let mut commands = vec![super::command()];
    while let Some(command) = commands.pop() {
        let place = format!("the help of {}", command.get_name());
        let texts = command.get_about().into_iter().chain(command.get_after_help());
        let texts = texts.chain(command.get_arguments().filter_map(|argument| argument.get_help()));
        texts.for_each(|text| spans(&text.to_string(), &place, &mut all));
        commands.extend(command.get_subcommands().cloned());
    }
    all
}

fn collect(path: &Path, root: &Path, all: &mut Vec<Advice>) {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    if path.is_dir() {
        if !SKIPPED.contains(&name.as_str()) {
            let entries = fs::read_dir(path).expect("readable").flatten().map(|entry| entry.path());
            let mut entries: Vec<_> = entries.collect();
            entries.sort();
            entries.iter().for_each(|entry| collect(entry, root, all));
        }
        return;
    }
    let place = path.strip_prefix(root).unwrap_or(path).display().to_string();
    let extension = path.extension().unwrap_or_default().to_string_lossy().into_owned();
    let text = || fs::read_to_string(path).expect("text");
    match extension.as_str() {
        "md" => of_page(&text(), &place, all),
        "rs" if name != "tests.rs" => of_source(&text(), &place, all),
        "ts" | "tsx" if !name.contains(".test.") => of_source(&text(), &place, all),
        _ => {}
    }
}

/// Finds the commands in the code blocks and inline code of a page.
fn of_page(text: &str, place: &str, all: &mut Vec<Advice>) {
    let (mut is_block, mut joined, mut begun) = (false, String::new(), 0);
    let (mut paragraph, mut first) = (String::new(), 1);
    for (number, line) in text.lines().chain([""]).enumerate() {
        let is_fence = line.trim_start().starts_with("```");
        if !is_block && !is_fence && !line.is_empty() {
            paragraph.push_str(line);
            paragraph.push(' ');
            continue;
        }
        spans(&std::mem::take(&mut paragraph), &format!("{place}:{first}"), all);
        first = number + 2;
        is_block ^= is_fence;
        if is_fence || !is_block {
            continue;
        }
        if joined.is_empty() {
            begun = number + 1;
        }
        if let Some(part) = line.strip_suffix('\\') {
            joined.push_str(part);
            continue;
        }
        joined.push_str(line);
        let line = std::mem::take(&mut joined);
        for (at, _) in line.match_indices("acpctl ").filter(|(at, _)| is_typed(&line, *at)) {
            all.push(Advice { place: format!("{place}:{begun}"), text: line[at..].to_owned(), form: Form::Exact });
        }
    }
}

/// Returns whether a shell would execute the command at this position.
fn is_typed(line: &str, at: usize) -> bool {
    let before = line[..at].trim_end();
    let last = before.rsplit([' ', '(']).next().unwrap_or_default();
    let is_begun = before.is_empty()
        || before.ends_with(['$', '#', '|', ';', '(', '&'])
        || matches!(last, "sudo" | "--" | "do" | "watch" | "then")
        || last.contains('=');
    // Diagrams use non-ASCII characters.
    is_begun && line[at + "acpctl ".len()..].starts_with(|c: char| c.is_ascii())
}

/// Finds the commands between backticks.
fn spans(line: &str, place: &str, all: &mut Vec<Advice>) {
    let inside = line.split('`').skip(1).step_by(2).filter(|code| code.starts_with("acpctl "));
    all.extend(inside.map(|code| Advice { place: place.to_owned(), text: code.to_owned(), form: Form::Mention }));
}

/// Finds the commands in the string literals of Rust and TypeScript, except for tests.
fn of_source(text: &str, place: &str, all: &mut Vec<Advice>) {
    let text = text.split("#[cfg(test)]").next().unwrap_or_default();
    let is_rust = place.ends_with(".rs");
    let (mut line, mut rest, mut previous) = (1, text.chars().peekable(), ' ');
    while let Some(c) = rest.next() {
        let is_in_word = previous.is_alphanumeric() || previous == '_';
        previous = c;
        match c {
            '\n' => line += 1,
            '/' if rest.peek() == Some(&'/') => {
                rest.by_ref().take_while(|c| *c != '\n').for_each(drop);
                line += 1;
            }
            // A lifetime or a character literal.
            '\'' if is_rust => {
                let ahead: Vec<char> = rest.clone().take(3).collect();
                let length = if ahead.first() == Some(&'\\') { 3 } else { 2 };
                if ahead.get(length - 1) == Some(&'\'') {
                    rest.by_ref().take(length).for_each(drop);
                }
            }
            '"' | '\'' | '`' if !(is_rust && c == '`' || c == '\'' && is_in_word) => {
                let (begun, literal) = (line, literal(c, &mut rest, &mut line));
                // Literals that end with a space are only a part of a command.
                let is_whole = !literal.ends_with(' ') && !literal.contains("[OPTIONS]");
                let found = literal.match_indices("acpctl ").map(|(at, _)| at);
                let found = found.filter(|at| is_whole && !literal[..*at].ends_with(['-', '/']));
                // Web pages assemble their commands from several literals.
                let form = if is_rust { Form::Prose } else { Form::Mention };
                let place = format!("{place}:{begun}");
                all.extend(found.map(|at| Advice { place: place.clone(), text: literal[at..].to_owned(), form }));
            }
            _ => {}
        }
    }
}

/// Returns the rest of a string literal that ends with this quote.
fn literal(quote: char, rest: &mut std::iter::Peekable<std::str::Chars<'_>>, line: &mut usize) -> String {
    let mut literal = String::new();
    while let Some(next) = rest.next().filter(|next| *next != quote) {
        match next {
            '\\' => match rest.next() {
                Some('\n') => {
                    *line += 1;
                    while rest.next_if_eq(&' ').is_some() {}
                }
                Some('n') => literal.push('\n'),
                Some(escaped) => literal.push(escaped),
                None => {}
            },
            '$' if quote == '`' && rest.peek() == Some(&'{') => literal.push_str(&placeholder(rest)),
            next => {
                *line += usize::from(next == '\n');
                literal.push(next);
            }
        }
    }
    literal
}

/// Returns the value for `${...}` in TypeScript: a text inside it, or its last name.
fn placeholder(rest: &mut std::iter::Peekable<std::str::Chars<'_>>) -> String {
    let (mut depth, mut inner) = (0, String::new());
    for next in rest.by_ref() {
        match next {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => inner.push(next),
        }
        if depth == 0 {
            break;
        }
    }
    let last = inner.rsplit(['(', '.', ' ', '$']).next().unwrap_or_default();
    let bare = last.trim_matches([')', '"', '`']);
    match bare.chars().all(char::is_alphanumeric) {
        _ if inner.contains('/') => FULL_NAME.to_owned(),
        true if last.starts_with('"') => bare.to_owned(),
        true => format!("{{{bare}}}"),
        false => "{}".to_owned(),
    }
}
