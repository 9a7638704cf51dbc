//! Reads the commands of `acpctl` from its manual pages, which one call writes for all of them.

use std::process::Command;

use anyhow::{Context as _, Result};

use super::{
    Product,
    model::{Interface, Members, Record, STRING, Type, names},
};
use crate::{command::output, docs};

/// Aliases that the documentation shows. The manual pages have none.
const ALIASES: [&str; 8] = ["alarm-rule", "launch", "ls", "node evacuate", "ps", "rm", "system inspect", "vm migrate"];

/// Labels of values, by their placeholders. All other values are texts.
const PLACEHOLDERS: [(&str, &str); 4] = [("N", "number"), ("N%", "number"), ("SIZE", "size"), ("TIME", "time")];

pub(super) fn read(product: &Product<'_>) -> Result<Interface> {
    let (acpctl, directory) = (product.programs.join("acpctl"), tempfile::tempdir()?);
    output(Command::new(&acpctl).arg("manual").arg(directory.path()))?;
    let page = |file: &str| parse_page(&docs::read(&directory.path().join(file))?).with_context(|| file.to_owned());
    let (_name, global) = page("acpctl.1")?;
    let mut commands = Record::new();
    for file in docs::files(directory.path())? {
        let (name, mut options) = page(&file)?;
        options.retain(|option, _type| name == "acpctl" || !global.contains_key(option));
        if !name.split(' ').any(|word| word == "help") {
            commands.insert(name.trim_start_matches("acpctl ").to_owned(), Type::object(options));
        }
    }
    for alias in ALIASES {
        if Command::new(&acpctl).args(alias.split(' ')).arg("--help").output()?.status.success() {
            commands.insert(alias.to_owned(), Type::default());
        }
    }
    Ok(commands.into())
}

/// Returns the name of a command, and its options and arguments.
fn parse_page(roff: &str) -> Result<(String, Record)> {
    let (_head, rest) = roff.split_once(".SH SYNOPSIS\n\\fB").context("the page has no synopsis")?;
    let name = plain(rest.split("\\fR").next().unwrap_or_default());
    let text = plain(rest);
    let synopsis = text.lines().next().unwrap_or_default();
    let sections = text.split("\n.SH ").filter(|section| !section.starts_with("SUBCOMMANDS"));
    let (mut members, mut position) = (Record::new(), 0);
    for item in sections.flat_map(|section| section.split("\n.TP\n").skip(1)) {
        let (heading, help) = item.split_once('\n').unwrap_or((item, ""));
        let heading = heading.split(" [default: ").next().unwrap_or_default();
        if !heading.starts_with('-') {
            position += 1;
            let value = value(heading.trim_matches(['<', '>', '[', ']']), help);
            members.insert(format!("argument {position}"), value.required_if(heading.starts_with('<')));
            continue;
        }
        let (spellings, placeholder) = heading.split_once('<').unwrap_or((heading, ""));
        let is_flag = placeholder.is_empty() || spellings.contains('[');
        let spellings: Vec<&str> = spellings.trim_end_matches([' ', '[', '=']).split(", ").collect();
        let forms =
            [is_flag.then(|| Type::plain("flag")), placeholder.split_once('>').map(|(name, _)| value(name, help))];
        let option = forms.into_iter().flatten().fold(Type::default(), Type::or);
        // Only the long spelling has the type, so that a change is reported once.
        members.extend(names(spellings.iter().copied()));
        let is_required = synopsis.contains(&format!("<{}>", spellings.join("|")));
        members.extend(spellings.last().map(|long| ((*long).to_owned(), option.required_if(is_required))));
    }
    Ok((name, members))
}

fn plain(roff: &str) -> String {
    ["\\fB", "\\fI", "\\fR"].iter().fold(roff.replace("\\-", "-"), |text, font| text.replace(font, ""))
}

/// Returns the type of a value. The help names the values of an enumeration, and the keys of a part like `--disk`.
fn value(placeholder: &str, help: &str) -> Type {
    let listed = |start: &str| {
        let list = help.split_once(start)?.1.lines().next()?;
        Some(names(list.split(", ").filter_map(|word| word.split(' ').next())))
    };
    let bullets = help.split(".IP \\(bu 2\n").skip(1).filter_map(|bullet| bullet.split([':', '\n']).next());
    if let Some(keys) = listed("KEY is one of ") {
        Type::new("part", Members::Inline(keys))
    } else if let Some(values) = listed(". One of ") {
        Type::new(STRING, Members::Inline(values))
    } else if help.contains("Possible values:") {
        Type::enumeration(bullets)
    } else if placeholder.contains('|') && !placeholder.contains(char::is_uppercase) {
        Type::enumeration(placeholder.split('|'))
    } else {
        Type::plain(PLACEHOLDERS.iter().find(|(name, _)| *name == placeholder).map_or(STRING, |(_, label)| label))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::text::render, *};

    const PAGE: &str = r".SH SYNOPSIS
\fBacpctl disk add\fR [\fB\-f\fR|\fB\-\-force\fR] [\fB\-\-ssd\fR] [\fB\-\-part\fR] <\fB\-\-size\fR> [\fIBUS\fR]
.SH OPTIONS
.TP
\fB\-f\fR, \fB\-\-force\fR
Do not ask
.TP
\fB\-\-ssd\fR[=\fI<yes|no>\fR]
Whether it is an SSD
.TP
\fB\-\-size\fR \fI<SIZE>\fR [default: 1G]
Its size
.TP
[\fIBUS\fR]
Its bus
.RS 14
\fIPossible values:\fR
.IP \(bu 2
sata: Slow
.RE
.SH PARTS
.TP
\fB\-\-part\fR \fI<NAME,KEY=VALUE,...>\fR
A part. KEY is one of pool, size
.SH SUBCOMMANDS
.TP
acpctl\-disk\-add\-help(1)
";

    #[test]
    fn options_have_their_spellings_values_and_keys() {
        let (name, members) = parse_page(PAGE).expect("a page");
        assert_eq!(name, "acpctl disk add");
        assert_eq!(
            render(&members.into()).replace('\t', ": ").replace('\n', "; "),
            "--force: flag | null; --part: part@1 | null; --size: size; --ssd: flag | string@2 | null; -f; \
            argument 1: string@3 | null; @1; pool; size; @2; no; yes; @3; sata; "
        );
    }
}
