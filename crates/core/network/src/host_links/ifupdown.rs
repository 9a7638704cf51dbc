//! The stanzas of a card in the files of ifupdown (`interfaces(5)`).

/// Beginning of the lines that ACP has disabled.
const DISABLED: &str = "#acp# ";

/// Words that begin a stanza, apart from `allow-*`.
const STANZAS: [&str; 7] = ["iface", "auto", "mapping", "source", "source-directory", "rename", "no-auto-down"];

/// Options that run commands.
const SCRIPTS: [&str; 6] = ["pre-up", "up", "post-up", "pre-down", "down", "post-down"];

/// Returns each line, and whether it belongs to a stanza `iface` of the card or of an alias like `eth0:1`.
fn lines<'a>(text: &'a str, card: &'a str) -> impl Iterator<Item = (&'a str, bool)> {
    text.lines().scan(false, move |is_inside, line| {
        let mut words = line.split_whitespace();
        let first = words.next().unwrap_or("#");
        if STANZAS.contains(&first) || first.starts_with("allow-") {
            *is_inside = first == "iface" && words.next().and_then(|name| name.split(':').next()) == Some(card);
        }
        Some((line, *is_inside && !first.starts_with('#')))
    })
}

/// Returns the stanzas of a card, including those that ACP has disabled.
pub fn stanzas(text: &str, card: &str) -> String {
    lines(&enable(text, card), card)
        .filter(|(_line, is_its)| *is_its)
        .flat_map(|(line, _is_its)| [line, "\n"])
        .collect()
}

/// Returns the first feature of these stanzas that networkd would lose.
pub fn unsupported(stanzas: &str) -> Option<String> {
    stanzas.lines().filter_map(|line| line.split_whitespace().next()).find_map(|option| match option {
        _ if option.starts_with("wpa-") => Some("802.1X".to_owned()),
        _ => SCRIPTS.contains(&option).then(|| format!("the option `{option}` of ifupdown")),
    })
}

/// Turns the stanzas of a card into comments. A stanza with the method `manual` replaces each, for the lines `auto`.
pub(super) fn disable(text: &str, card: &str) -> String {
    let line = |(line, is_its): (&str, bool)| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["iface", name, family, ..] if is_its => format!("iface {name} {family} manual\n{DISABLED}{line}\n"),
        _ if is_its => format!("{DISABLED}{line}\n"),
        _ => format!("{line}\n"),
    };
    lines(text, card).map(line).collect()
}

/// Reverses [`disable`].
pub(super) fn enable(text: &str, card: &str) -> String {
    let (mut result, mut is_inside, mut all) = (String::new(), false, lines(text, card).peekable());
    while let Some((line, is_its)) = all.next() {
        let is_stanza = line.trim_start().starts_with("iface");
        if is_stanza {
            let next = all.peek().and_then(|(next, _is_its)| next.strip_prefix(DISABLED));
            is_inside = is_its && next.is_some_and(|next| next.trim_start().starts_with("iface"));
        }
        if !(is_stanza && is_inside) {
            result.extend([line.strip_prefix(DISABLED).filter(|_| is_inside).unwrap_or(line), "\n"]);
        }
    }
    result
}
