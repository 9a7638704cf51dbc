//! Turns off the markup with which a text could notify a whole channel of a chat service, or disguise a link.

/// Words that notify a whole channel of Mattermost if they follow an `@`.
const GROUP_MENTIONS: [&str; 3] = ["channel", "all", "here"];

/// Escapes a text for Slack and Mattermost, which get the same format.
pub(super) fn for_slack(text: &str) -> String {
    let text = without_link_labels(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let mut escaped = String::with_capacity(text.len());
    for (at, part) in text.split('@').enumerate() {
        let word = part.split(|letter: char| !letter.is_alphanumeric()).next().unwrap_or_default();
        let is_mention = GROUP_MENTIONS.iter().any(|mention| word.eq_ignore_ascii_case(mention));
        escaped.extend([
            if at == 0 {
                ""
            } else if is_mention {
                "@ "
            } else {
                "@"
            },
            part,
        ]);
    }
    escaped
}

/// Separates the label of each Markdown link from its address, so that both are shown.
pub(super) fn without_link_labels(text: &str) -> String {
    text.replace("](", "] (")
}
