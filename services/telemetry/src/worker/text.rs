//! Formats messages as text.

use acp_io_daemon::wall_now;
use acp_wire_model::message::{ALARM, Message};

/// Maximum length of a subject in characters, as shown by mail clients.
const SUBJECT_MAX: usize = 120;

/// Maximum length of a line in an e-mail, in bytes. Relays reject longer lines.
const MAIL_LINE_MAX: usize = 900;

/// Returns a message as one line: its title, or else its text, or else its whole body.
fn title(message: &Message) -> String {
    let text = field(message, "title").or_else(|| field(message, "text"));
    text.map_or_else(|| format!("{} of {}: {}", message.r#type, message.source, message.body), str::to_owned)
}

/// Returns the title, followed by the suggested command and the link. Each has its own line so that it can be copied.
fn lines(message: &Message) -> String {
    // A resolved alarm needs no command.
    let remedy = field(message, "remedy").filter(|remedy| !remedy.is_empty() && message.body["state"] != "over");
    let remedy = remedy.map(|remedy| format!("\n    {remedy}")).unwrap_or_default();
    title(message) + &remedy + &link(message).map(|link| format!("\n{link}")).unwrap_or_default()
}

/// Returns the link of an alarm, if it can be part of a header.
pub(super) fn link(message: &Message) -> Option<&str> {
    field(message, "link").filter(|link| message.r#type.as_str() == ALARM && link.bytes().all(|c| c.is_ascii_graphic()))
}

/// Returns all messages as one escaped text. If it would be too long, its end says so.
pub(super) fn joined(messages: &[Message], bytes_max: usize, escape: fn(&str) -> String) -> String {
    let mut text = escape(&messages.iter().map(lines).collect::<Vec<_>>().join("\n"));
    if text.len() > bytes_max {
        let end = format!("\n[shortened; {} messages in all]", messages.len());
        text.truncate(text.floor_char_boundary(bytes_max - end.len()));
        text.push_str(&end);
    }
    text
}

fn field<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    message.body.get(name).and_then(|text| text.as_str())
}

/// Returns an e-mail with all messages.
pub(super) fn mail(from: &str, to: &str, id: &str, messages: &[Message]) -> String {
    let first = messages.first().map(title).unwrap_or_default();
    let more = if messages.len() > 1 { format!(" and {} more", messages.len() - 1) } else { String::new() };
    // The subject is one line of ASCII, which every relay accepts.
    let plain = |c: char| if c.is_ascii() { c } else { '?' };
    let subject = first.chars().take_while(|c| !c.is_control()).take(SUBJECT_MAX).map(plain);
    let subject: String = subject.collect::<String>() + &more;
    let date = jiff::Timestamp::from_millisecond(i64::try_from(wall_now().0).unwrap_or_default()).unwrap_or_default();
    let date = date.strftime("%a, %d %b %Y %H:%M:%S +0000");
    let mut mail = format!(
        "From: {from}\r\nTo: {to}\r\nSubject: {subject}\r\nDate: {date}\r\nMessage-ID: <{id}>\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\nAuto-Submitted: auto-generated\r\n\r\n"
    );
    for text in messages.iter().map(lines) {
        for part in text.lines() {
            let mut rest = part;
            while !rest.is_empty() {
                let (now, later) = rest.split_at(rest.floor_char_boundary(MAIL_LINE_MAX));
                mail.push_str(now);
                mail.push_str("\r\n");
                rest = later;
            }
        }
        mail.push_str("\r\n");
    }
    mail
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use acp_core_health::{Alarm, message};
    use serde_json::json;

    use super::*;

    #[test]
    fn alarm_text_is_the_same_in_chat_and_email() {
        let spec = json!({
            "by": 1, "rule": "reason", "object_kind": "system", "object": "mail", "at": "n4", "severity": "error", "text": "QEMU crashed",
            "remedy": "acpctl system start mail", "since_ms": 1_795_269_720_000_u64, "count": 1,
        });
        let spec = serde_json::from_value(spec).expect("an alarm");
        let mut alarm = Alarm { uid: Uid::from_u128(1), version: 1, spec };
        let name = "a-1".parse().expect("a name");
        let begun = message("home", &name, &alarm, false);
        let title = "[home] ERROR system mail on n4: QEMU crashed. Since 2026-11-21 14:02 UTC";
        assert_eq!(lines(&begun), format!("{title}\n    acpctl system start mail"));
        let mail = mail("acp@example.org", "ops@example.org", "1@example.org", &[begun]);
        assert!(mail.contains(&format!("Subject: {title}\r\n")), "{mail}");
        assert!(mail.ends_with(&format!("\r\n\r\n{title}\r\n    acpctl system start mail\r\n\r\n")), "{mail}");
        alarm.spec.ended_ms = Some(alarm.spec.since_ms + 90_000);
        let over = message("home", &name, &alarm, false);
        assert_eq!(lines(&over), "[home] RESOLVED after 90 s: system mail on n4: QEMU crashed");
    }
}
