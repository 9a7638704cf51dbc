//! Derives the name of a new user from the login at an identity provider.

use acp_base::{Name, Uid};

/// Maximum length of a derived name, leaving room for a number.
const CHARS_MAX: usize = 40;

/// Latin letters beyond ASCII in lower case, each group with its spelling in ASCII.
const SPELLINGS: &[(&str, &str)] = &[
    ("àáâãåāăą", "a"),
    ("äæ", "ae"),
    ("çćč", "c"),
    ("ďđð", "d"),
    ("èéêëēėęě", "e"),
    ("ğģ", "g"),
    ("ìíîïīįı", "i"),
    ("ķ", "k"),
    ("ĺļľł", "l"),
    ("ñńņň", "n"),
    ("òóôõōő", "o"),
    ("öøœ", "oe"),
    ("ŕř", "r"),
    ("śşšș", "s"),
    ("ß", "ss"),
    ("ţťț", "t"),
    ("þ", "th"),
    ("ùúûūůűų", "u"),
    ("ü", "ue"),
    ("ýÿ", "y"),
    ("źżž", "z"),
];

/// Returns a valid name for a login, without its domain. Words are joined by dashes.
pub fn from_login(login: &str) -> String {
    let words = login.split('@').next().unwrap_or_default().split_whitespace();
    let mut words: Vec<String> = words.map(|word| word.chars().filter_map(spell).collect()).collect();
    words.retain(|word| !word.is_empty());
    let name: String = words.join("-").chars().take(CHARS_MAX).collect();
    if name.parse::<Name>().is_ok() && name.parse::<Uid>().is_err() { name } else { "user".to_owned() }
}

/// Spells a character as a name allows it, if that is possible.
fn spell(character: char) -> Option<String> {
    let lower = character.to_lowercase().next()?;
    let mut spelling = if lower.is_ascii_alphanumeric() || ".-_".contains(lower) {
        lower.to_string()
    } else {
        SPELLINGS.iter().find(|(letters, _ascii)| letters.contains(lower))?.1.to_owned()
    };
    if character.is_uppercase() {
        spelling[..1].make_ascii_uppercase();
    }
    Some(spelling)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_name_stays_readable() {
        for (login, name) in [
            ("Jürgen Müller", "Juergen-Mueller"),
            ("Émile  Weiß", "Emile-Weiss"),
            ("Anna.B_2@example.org", "Anna.B_2"),
            ("o'neil", "oneil"),
            ("Иван Петров", "user"),
        ] {
            assert_eq!(from_login(login), name);
        }
        assert_eq!(from_login(&"ü".repeat(CHARS_MAX)).len(), CHARS_MAX);
    }
}
