//! The file format of a baseline.
//!
//! Each line is a member, then a tab and its forms, like `disks<TAB>{}object@7 | null`. The entry points come first. A line like
//! `@7` begins the members of a record. Equal records without a name are written once, under a number.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use super::model::{Form, Interface, Members, Record, Type};

/// Separator of the forms of a type.
const OR: &str = " | ";

/// Returns whether the interface itself has given this name to a record.
pub(super) fn is_name(reference: &str) -> bool {
    reference.parse::<usize>().is_err()
}

pub(super) fn render(interface: &Interface) -> String {
    let mut numbers = BTreeMap::new();
    let mut text = lines(&interface.root, &mut numbers);
    for (name, record) in &interface.records {
        text += &format!("@{name}\n{}", lines(record, &mut numbers));
    }
    let numbered: BTreeMap<usize, String> = numbers.into_iter().map(|(lines, number)| (number, lines)).collect();
    text.extend(numbered.iter().map(|(number, lines)| format!("@{number}\n{lines}")));
    text
}

/// Returns the lines of a record. `numbers` collects those of the records inside it.
fn lines(record: &Record, numbers: &mut BTreeMap<String, usize>) -> String {
    let mut text = String::new();
    for (name, Type(forms)) in record {
        let forms: Vec<String> = forms.iter().map(|form| word(form, numbers)).collect();
        text += format!("{name}\t{}", forms.join(OR)).trim_end();
        text.push('\n');
    }
    text
}

fn word(Form { label, members }: &Form, numbers: &mut BTreeMap<String, usize>) -> String {
    match members {
        Members::None => label.clone(),
        Members::Reference(name) => format!("{label}@{name}"),
        Members::Inline(record) => {
            let (lines, next) = (lines(record, numbers), numbers.len() + 1);
            format!("{label}@{}", numbers.entry(lines).or_insert(next))
        }
    }
}

/// Reads a baseline. Fails if it is empty or lacks a record, because the comparison would then miss breaks.
pub(super) fn parse(text: &str) -> Result<Interface> {
    let mut interface = Interface::default();
    let mut record = &mut interface.root;
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('@') {
            record = interface.records.entry(name.to_owned()).or_default();
        } else if let Some((name, forms)) = line.split_once('\t') {
            record.insert(name.to_owned(), Type(forms.split(OR).map(form).collect()));
        } else {
            record.insert(line.to_owned(), Type::default());
        }
    }
    ensure!(!interface.root.is_empty(), "it is empty");
    let types = interface.records.values().chain([&interface.root]).flat_map(Record::values);
    for form in types.flat_map(|Type(forms)| forms) {
        if let Members::Reference(name) = &form.members {
            ensure!(interface.records.contains_key(name), "the record @{name} is missing");
        }
    }
    Ok(interface)
}

fn form(word: &str) -> Form {
    match word.split_once('@') {
        Some((label, name)) => Form { label: label.to_owned(), members: Members::Reference(name.to_owned()) },
        None => Form { label: word.to_owned(), members: Members::None },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_records_are_written_once_and_read_again() {
        let speed = Type::enumeration(["fast", "slow"]);
        let root = Record::from([("a".to_owned(), speed.clone().required_if(false)), ("b".to_owned(), speed)]);
        let text = render(&root.into());
        assert_eq!(text, "a\tstring@1 | null\nb\tstring@1\n@1\nfast\nslow\n");
        assert_eq!(render(&parse(&text).expect("valid")), text);
    }

    #[test]
    fn a_truncated_baseline_is_refused() {
        let error = |text| parse(text).expect_err("damaged").to_string();
        assert_eq!([error("# Heading\n"), error("a\tobject@1\n")], ["it is empty", "the record @1 is missing"]);
    }
}
