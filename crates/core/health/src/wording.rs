//! Splits the text of a finding into its title, its evidence, and the remedies that it suggests.

use acp_base::Remedy;

/// Returns the first clause of a text, and the other ones.
pub(crate) fn title_and_evidence(text: &str) -> (String, Vec<String>) {
    let mut clauses = text.split("; ");
    let first = clauses.next().unwrap_or_default();
    let (title, reason) = first.split_once(": ").map_or((first, None), |(title, reason)| (title, Some(reason)));
    (title.to_owned(), reason.into_iter().chain(clauses).map(str::to_owned).collect())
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
