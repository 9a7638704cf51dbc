//! Checks the expiry dates of the certificates that nginx uses. This service may not read their files, so it connects
//! to nginx like any client.

use std::time::Duration;

use acp_base::WallTime;
use acp_io_command::Command;
use acp_wire_model::host_name::HostName;
use jiff::{Timestamp, fmt::strtime};

/// Remaining lifetime below which a certificate is reported as a problem. Automatic renewals happen a month before the
/// end.
const SOON: Duration = Duration::from_secs(14 * 86_400);

/// Time limit for nginx to answer.
const LIMIT: Duration = Duration::from_secs(5);

/// Returns the problem of a host's certificate. Returns `None` if there is none, or if nginx does not answer, which is
/// reported elsewhere.
pub(crate) async fn problem(host: &HostName, now: WallTime) -> Option<String> {
    let now = Timestamp::from_millisecond(i64::try_from(now.0).ok()?).ok()?;
    let to_nginx = format!("{host}:443:127.0.0.1");
    let arguments =
        ["--disable", "--silent", "--insecure", "--head", "--output", "/dev/null", "--write-out", "%{certs}"];
    let command = Command::new("curl").args(arguments).args(["--resolve", &to_nginx, &format!("https://{host}/")]);
    match command.time_limit(LIMIT).run().await {
        Ok(output) => judge(&output.text(), now)
            .map(|what| format!("the certificate of {host} {what}: renew it, for example with: certbot renew")),
        Err(error) => {
            tracing::debug!(%error, %host, "cannot determine when a certificate expires");
            None
        }
    }
}

/// Parses `Expire date:Mar 22 10:00:00 2027 GMT` of the first certificate, which is that of the host.
fn judge(certificates: &str, now: Timestamp) -> Option<String> {
    let date = certificates.lines().find_map(|line| line.strip_prefix("Expire date:"))?;
    let words: Vec<&str> = date.split_whitespace().take(4).collect();
    let end = strtime::parse("%b %d %H:%M:%S %Y", words.join(" ")).and_then(|date| date.to_datetime()).ok()?;
    let end = end.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok()?;
    let (day, left) = (end.strftime("%Y-%m-%d"), end.timestamp().duration_since(now));
    match Duration::try_from(left) {
        Err(_past) => Some(format!("expired on {day}")),
        Ok(left) if left < SOON => Some(format!("expires on {day}")),
        Ok(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_expiry_is_reported_two_weeks_ahead() {
        let said =
            "Subject:CN = a.example.org\nStart date:Dec  1 00:00:00 2026 GMT\nExpire date:Jan  5 00:00:00 2027 GMT\n";
        let at = |text: &str| judge(said, text.parse().expect("a time"));
        assert_eq!(at("2026-12-20T00:00:00Z"), None);
        assert_eq!(at("2027-01-04T00:00:00Z").as_deref(), Some("expires on 2027-01-05"));
        assert_eq!(at("2027-01-05T00:00:01Z").as_deref(), Some("expired on 2027-01-05"));
        assert_eq!(judge("", Timestamp::UNIX_EPOCH), None);
    }
}
