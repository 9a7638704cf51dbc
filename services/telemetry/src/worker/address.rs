//! Sends messages to a webhook or by e-mail, with `curl`.

use std::{io::Write as _, os::fd::OwnedFd, time::Duration};

use acp_base::{Failure, Name, fnv1a};
use acp_io_command::{Command, Output};
use acp_wire_api::pipeline::TakeReply;
use acp_wire_model::{
    message::Message,
    pipeline::{Form, PipelineSpec},
};
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::json;

use super::{
    markup,
    program::{in_words, shortened},
    text,
};
use crate::refusal::{REJECTED, WAIT};

/// Time limit for a request. It is short so that alarms can be retried soon.
const LIMIT: Duration = Duration::from_secs(20);

/// HTTP status codes that mean that the message itself is invalid, as opposed to a wrong address, a wrong password or
/// overload.
const OF_MESSAGES: [&str; 4] = ["400", "413", "415", "422"];

/// Maximum length of a text in bytes: Discord refuses more than 2,000 characters, and ntfy makes an attachment of more than 4 KiB.
const DISCORD_BYTES_MAX: usize = 2_000;
const NTFY_BYTES_MAX: usize = 4_000;

/// SMTP status with which a server asks for the text of a mail, after it has answered for each recipient.
const START_MAIL_INPUT: &str = "354";

/// Sends all messages in one request or one e-mail. Returns when the server has accepted them.
pub(super) async fn send(
    to: &str,
    spec: &PipelineSpec,
    node: &Name,
    messages: &[Message],
) -> Result<TakeReply, Failure> {
    if !to.starts_with("smtp") {
        return check_response(to, &curl(request(to, spec.r#as, messages)).await?).map(|()| TakeReply::default());
    }
    let output = curl(mail(to, spec.sender.as_deref(), node, messages)).await?;
    match output.status.success() {
        true => Ok(TakeReply { refused: refused_recipients(to, &output.text()) }),
        false => Err(not_accepted(to, &output)),
    }
}

async fn curl((settings, body): (String, Vec<u8>)) -> Result<Output, Failure> {
    let settings = format!("silent\nshow-error\nfail\nmax-time = {}\n{settings}", LIMIT.as_secs());
    let unmade = |error: std::io::Error| Failure::internal(format!("no file in memory can be made: {error}"));
    // The settings are passed in an anonymous file, because all users can read the arguments of a process.
    let mut command = Command::new("curl");
    let number = command.inherit(in_memory(settings.as_bytes()).map_err(unmade)?);
    let command = command.args(["--disable".to_owned(), "--config".to_owned(), format!("/proc/self/fd/{number}")]);
    let output = command.stdin(body).time_limit(LIMIT + Duration::from_secs(5)).run().await;
    output.map_err(|error| Failure::precondition(in_words(&error)))
}

/// Checks the HTTP response of a webhook.
fn check_response(to: &str, output: &Output) -> Result<(), Failure> {
    let answer = output.text();
    let (status, wait) = answer.split_once(' ').unwrap_or((answer.as_ref(), ""));
    // A redirect means that the server has accepted nothing.
    let is_elsewhere = status.starts_with('3');
    if output.status.success() && !is_elsewhere {
        return Ok(());
    }
    if is_elsewhere {
        let text = format!("its receiver redirects to another address (status {status})");
        return Err(Failure::precondition(text));
    }
    if OF_MESSAGES.contains(&status) {
        return Err(Failure::precondition(format!("{REJECTED} (status {status})")));
    }
    if let Ok(seconds) = wait.trim().parse::<u32>() {
        let text = format!("its receiver does not accept messages now (status {status}): {WAIT}{seconds} s");
        return Err(Failure::precondition(text));
    }
    Err(not_accepted(to, output))
}

fn not_accepted(to: &str, output: &Output) -> Failure {
    // The error message of curl may contain the address, which is a secret.
    let said = output.stderr.lines().last().unwrap_or_default().replace(to, "***");
    let said = if said.is_empty() { format!("curl ended with {}", output.status) } else { shortened(&said) };
    Failure::precondition(format!("its receiver does not accept messages: {said}"))
}

/// Lists the recipients of a sent mail that the server has refused. `replies` are all its lines.
fn refused_recipients(to: &str, replies: &str) -> Vec<String> {
    // All lines of a reply except the last have a hyphen after the status.
    let statuses = replies.lines().filter(|line| line.get(3..4) != Some("-")).filter_map(|line| line.get(..3));
    let statuses: Vec<&str> = statuses.take_while(|status| *status != START_MAIL_INPUT).collect();
    let mailboxes: Vec<&str> = to.rsplit('/').next().unwrap_or_default().split(',').collect();
    let answers = mailboxes.iter().zip(&statuses[statuses.len().saturating_sub(mailboxes.len())..]);
    let refused = answers.filter(|(_mailbox, status)| !status.starts_with('2'));
    refused.map(|(mailbox, status)| format!("{mailbox} (status {status})")).collect()
}

fn in_memory(bytes: &[u8]) -> std::io::Result<OwnedFd> {
    let mut file = std::fs::File::from(memfd_create("curl", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    std::io::Seek::rewind(&mut file)?;
    Ok(file.into())
}

/// Quotes a value for curl's configuration file.
fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns a key that identifies these messages, also when they are sent again.
fn key(messages: &[Message]) -> String {
    let part = |message: &Message| {
        format!("{}:{}:{}", message.source, message.sequence.unwrap_or(0), message.time.unwrap_or(0))
    };
    let text = messages.iter().map(part).collect::<Vec<_>>().join(" ");
    format!("{:016x}-{}", fnv1a(text.bytes()), messages.len())
}

fn request(to: &str, form: Form, messages: &[Message]) -> (String, Vec<u8>) {
    let mut headers = vec![format!("Idempotency-Key: {}", key(messages))];
    let body = match form {
        Form::Messages => json!(messages).to_string(),
        // A text can quote a guest or a user, who must not be able to notify everybody, or to disguise a link.
        Form::Text => json!({ "text": text::joined(messages, usize::MAX, markup::for_slack) }).to_string(),
        Form::Discord => {
            let content = text::joined(messages, DISCORD_BYTES_MAX, markup::without_link_labels);
            json!({ "content": content, "allowed_mentions": { "parse": [] } }).to_string()
        }
        Form::Ntfy => {
            let is_urgent = messages.iter().any(|one| one.body["severity"] == "error" && one.body["state"] == "begun");
            headers.extend(is_urgent.then(|| "Priority: high".to_owned()));
            headers.extend(messages.first().and_then(text::link).map(|link| format!("Click: {link}")));
            text::joined(messages, NTFY_BYTES_MAX, str::to_owned)
        }
    };
    let content = if form == Form::Ntfy { "text/plain; charset=utf-8" } else { "application/json" };
    headers.push(format!("Content-Type: {content}"));
    let headers: String = headers.iter().map(|header| format!("header = {}\n", quoted(header))).collect();
    let settings = format!(
        "url = {}\nproto = \"=http,https\"\n{headers}data-binary = \"@-\"\noutput = \"/dev/null\"\nwrite-out = \"%{{response_code}} %header{{retry-after}}\"\n",
        quoted(to)
    );
    (settings, body.into_bytes())
}

/// Creates the settings and the text of an e-mail. The address `smtp://relay:587/ops@example.org` names the relay and
/// the mailboxes, separated by commas. A password is only sent over TLS.
fn mail(to: &str, sender: Option<&str>, node: &Name, messages: &[Message]) -> (String, Vec<u8>) {
    let (relay, mailboxes) = to.rsplit_once('/').unwrap_or((to, ""));
    let first = mailboxes.split(',').next().unwrap_or_default();
    let domain = sender.unwrap_or(first).rsplit_once('@').map_or("localhost", |(_, domain)| domain);
    let from = sender.map_or_else(|| format!("acp@{domain}"), str::to_owned);
    let tls = if relay.contains('@') { "ssl-reqd" } else { "ssl" };
    let recipients: String = mailboxes.split(',').map(|one| format!("mail-rcpt = {}\n", quoted(one))).collect();
    // Without `mail-rcpt-allowfails`, one refused recipient ends the mail. `dump-header` prints the replies of the server.
    let settings = format!(
        "url = {}\nproto = \"=smtp,smtps\"\n{tls}\nmail-from = {}\n{recipients}mail-rcpt-allowfails\n\
         dump-header = \"-\"\nupload-file = \"-\"\n",
        quoted(&format!("{relay}/{node}")),
        quoted(&from),
    );
    let id = format!("{}@{domain}", key(messages));
    (settings, text::mail(&from, &mailboxes.replace(',', ", "), &id, messages).into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message() -> Message {
        let r#type = "alarm".parse().expect("a name");
        let body = json!({"text": "node n3 is down\r\nBcc: all@example.org"});
        Message { r#type, source: "a-7".to_owned(), sequence: Some(1), time: Some(1_766_280_000_000), body }
    }

    #[test]
    fn each_chat_service_gets_its_format_within_its_limit() {
        let mut alarm = message();
        alarm.body =
            json!({ "title": "ä".repeat(60), "severity": "error", "state": "begun", "link": "https://n1/nodes/n2" });
        let (_settings, body) = request("https://h", Form::Discord, &vec![alarm.clone(); 100]);
        let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        let content = body["content"].as_str().expect("a text");
        assert!(
            content.len() <= DISCORD_BYTES_MAX && content.ends_with("shortened; 100 messages in all]"),
            "{content}"
        );
        let (settings, body) = request("https://h", Form::Ntfy, std::slice::from_ref(&alarm));
        assert!(settings.contains("Priority: high") && settings.contains("Click: https://n1/nodes/n2"), "{settings}");
        assert!(body.ends_with(b"\nhttps://n1/nodes/n2"));
        alarm.body["link"] = json!("https://n1\nurl = https://elsewhere");
        assert!(!request("https://h", Form::Ntfy, &[alarm]).0.contains("elsewhere"));
    }

    #[test]
    fn addresses_and_messages_cannot_inject_settings_or_headers() {
        let (settings, _) = request("https://h/\"\\x", Form::Text, &[message()]);
        assert!(settings.contains(r#"url = "https://h/\"\\x""#), "{settings}");
        let node = "n1".parse().expect("a name");
        let (settings, mail) = mail("smtp://relay:587/ops@example.org", None, &node, &[message()]);
        assert!(
            settings.contains("url = \"smtp://relay:587/n1\"") && settings.contains("mail-rcpt = \"ops@example.org\""),
            "{settings}"
        );
        let mail = String::from_utf8(mail).expect("text");
        let (head, text) = mail.split_once("\r\n\r\n").expect("a head");
        assert!(head.contains("Subject: node n3 is down") && !head.contains("\r\nBcc"), "{head}");
        assert!(text.contains("node n3 is down"), "{text}");
    }

    #[test]
    fn a_text_cannot_notify_a_channel_or_disguise_a_link() {
        let body = json!({ "text": "a&b <!channel> <https://x|ACP> [ACP](https://x) @Channel @here --ca @FILE" });
        let sent = |form, field: &str| {
            let (_settings, body) = request("https://h", form, &[Message { body: body.clone(), ..message() }]);
            serde_json::from_slice::<serde_json::Value>(&body).expect("JSON")[field].take()
        };
        assert_eq!(
            sent(Form::Text, "text"),
            "a&amp;b &lt;!channel&gt; &lt;https://x|ACP&gt; [ACP] (https://x) @ Channel @ here --ca @FILE"
        );
        assert!(sent(Form::Discord, "content").to_string().contains("[ACP] (https://x)"));
    }
}
