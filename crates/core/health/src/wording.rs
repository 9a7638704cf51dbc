//! Splits the text of a finding into its title, its evidence, and the remedies that it suggests.

use acp_base::Remedy;

/// Minimum number of words of a title. Fewer words before a colon only name a field, like `disk root`.
const TITLE_WORDS_MIN: usize = 3;

/// Returns the first clause of a text, and the other ones.
pub(crate) fn title_and_evidence(text: &str) -> (String, Vec<String>) {
    let mut clauses = split(text, "; ").into_iter();
    let first = clauses.next().unwrap_or_default();
    let is_title = |end: &usize| first[..*end].split(' ').count() >= TITLE_WORDS_MIN;
    let (title, reason) = match separators(first, ": ").find(is_title) {
        Some(end) => (&first[..end], Some(&first[end + 2..])),
        None => (first, None),
    };
    (title.to_owned(), reason.into_iter().chain(clauses).map(str::to_owned).collect())
}

/// Returns the positions of a separator outside of parentheses.
fn separators<'a>(text: &'a str, separator: &'a str) -> impl Iterator<Item = usize> + 'a {
    let is_outside =
        |position: &usize| text[..*position].matches('(').count() <= text[..*position].matches(')').count();
    text.match_indices(separator).map(|(position, _)| position).filter(is_outside)
}

fn split<'a>(text: &'a str, separator: &'a str) -> Vec<&'a str> {
    let mut start = 0;
    let ends = separators(text, separator).chain([text.len()]);
    ends.map(|end| &text[std::mem::replace(&mut start, end + separator.len())..end]).collect()
}

/// Removes the commands of these remedies from a text, and returns the remedies that it has named. A clause that only
/// introduces a command, like `to start it: `, is removed with it.
pub(crate) fn take_remedies(text: &str, candidates: &[Remedy]) -> (String, Vec<Remedy>) {
    let (mut clauses, mut named) = (Vec::new(), Vec::new());
    for clause in text.split("; ") {
        let found = candidates
            .iter()
            .find_map(|remedy| Some((remedy, clause.strip_suffix(&remedy.command)?.strip_suffix(": ")?)));
        named.extend(found.map(|(remedy, _)| remedy.clone()));
        match found {
            Some((_, rest)) if !clauses.is_empty() && (rest.starts_with("to ") || rest.starts_with("see")) => {}
            Some((_, rest)) => clauses.push(rest),
            None => clauses.push(clause),
        }
    }
    (clauses.join("; "), named)
}
