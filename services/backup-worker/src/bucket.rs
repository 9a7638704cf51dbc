//! The requests to an S3 bucket that rclone cannot send: locks of files, and their earlier versions. `curl` signs them.
//!
//! **Invariants**: the login reaches `curl` on its standard input. No request destroys a version.

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    process::{Command, Stdio},
    time::Duration,
};

use acp_base::to_base64;
use acp_wire_api::backup::RewindReply;
use acp_wire_model::repository::S3Location;
use md5::{Digest as _, Md5};
use rustic_core::jiff::Timestamp;

use crate::store::id_of;

/// Maximum time by which locks last longer than requested, so that they need not be extended all the time.
const MARGIN_MAX: Duration = Duration::from_secs(10 * 24 * 3600);
/// Number of requests of one process.
const BATCH_MAX: usize = 1_000;
/// Separates the body of each response from its status.
const MARK: &str = "<status>";

/// A bucket with Object Lock.
pub(crate) struct Bucket {
    /// URL of the bucket.
    url: String,
    name: String,
    /// Beginning of the keys of the repository.
    prefix: String,
    region: String,
    login: String,
    /// Time for which every file must stay locked.
    period: Duration,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

/// A version of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Version {
    id: String,
    written: Timestamp,
    is_current: bool,
    /// Whether it only hides the earlier ones.
    is_marker: bool,
}

impl Bucket {
    pub(crate) fn new(location: &S3Location, login: &str, immutable_s: u32) -> Self {
        let (name, path) = location.path.split_once('/').unwrap_or((&location.path, ""));
        Self {
            url: format!("{}/{name}", location.endpoint),
            name: name.to_owned(),
            prefix: if path.is_empty() { String::new() } else { format!("{path}/") },
            region: location.region.clone().unwrap_or_else(|| "us-east-1".to_owned()),
            login: login.trim_end().to_owned(),
            period: Duration::from_secs(immutable_s.into()),
        }
    }

    fn margin(&self) -> Duration {
        (self.period / 3).min(MARGIN_MAX)
    }

    /// Returns whether locks that end at this time must be extended now. With the longest margin, that is weekly.
    pub(crate) fn is_due(&self, until: Option<Timestamp>) -> bool {
        // The time is from the repository. One that no extension could have set proves nothing.
        let needed = Timestamp::now() + self.period;
        until.is_none_or(|until| !(needed + self.margin() * 3 / 10..needed + self.margin() * 2).contains(&until))
    }

    /// Sends the same request to these paths of the bucket. Returns the status and the body of each response.
    fn send(
        &self,
        method: &str,
        paths: &[String],
        headers: &[String],
        body: &str,
    ) -> io::Result<Vec<(String, String)>> {
        let line =
            |option: &str, value: &str| format!("{option} = \"{}\"\n", value.replace('\\', r"\\").replace('"', "\\\""));
        let mut config = line("user", &self.login) + &line("aws-sigv4", &format!("aws:amz:{}:s3", self.region));
        config += &(line("request", method) + &line("write-out", &format!("{MARK}%{{http_code}}")));
        config += &line("header", &format!("x-amz-content-sha256: {}", id_of(body.as_bytes())));
        config.extend(headers.iter().map(|header| line("header", header)));
        if method == "PUT" {
            config += &(line("header", "Content-Type: application/xml") + &line("data-binary", body));
        }
        config.extend(paths.iter().map(|path| line("url", &format!("{}/{path}", self.url))));
        let mut curl = Command::new("curl");
        curl.args([
            "-q",
            "-sS",
            "--globoff",
            "--path-as-is",
            "--noproxy",
            "*",
            "--connect-timeout",
            "15",
            "--max-time",
            "900",
        ]);
        curl.args(["--fail-early", "--retry", "4", "--retry-connrefused", "--config", "-"]);
        let started = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child =
            started.map_err(|error| io::Error::other(format!("cannot run curl: {error}; apt install curl")))?;
        child.stdin.take().map(|mut input| input.write_all(config.as_bytes())).transpose()?;
        let output = child.wait_with_output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let parts: Vec<&str> = text.split(MARK).collect();
        if !output.status.success() || parts.len() != paths.len() + 1 {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        let response = |(at, pair): (usize, &[&str])| {
            let body = pair[0].get(if at == 0 { 0 } else { 3 }..);
            (pair[1].get(..3).unwrap_or_default().to_owned(), body.unwrap_or_default().to_owned())
        };
        Ok(parts.windows(2).enumerate().map(response).collect())
    }

    /// Sends one request, and returns the body of a successful response.
    fn call(&self, method: &str, path: String, headers: &[String]) -> io::Result<String> {
        let (status, body) = self.send(method, &[path], headers, "")?.pop().unwrap_or_default();
        // A copy can fail after its status was sent.
        if status.starts_with('2') && !body.contains("<Error>") { Ok(body) } else { Err(refusal(&status, &body, "")) }
    }

    /// Locks files of the repository in compliance mode. Returns the time until which all of them are locked.
    pub(crate) fn lock(&self, files: &[String]) -> io::Result<Timestamp> {
        let now = Timestamp::now();
        let mut until = now + self.period + self.margin();
        let body =
            format!("<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{until:.0}</RetainUntilDate></Retention>");
        let checksum = [format!("Content-MD5: {}", to_base64(&Md5::digest(&body)))];
        for batch in files.chunks(BATCH_MAX) {
            let paths: Vec<String> = batch.iter().map(|file| format!("{}{file}?retention=", self.prefix)).collect();
            for (path, (status, response)) in paths.iter().zip(self.send("PUT", &paths, &checksum, &body)?) {
                // Prune may have hidden a file since it was listed.
                if status.starts_with('2') || (files.len() > 1 && matches!(status.as_str(), "404" | "405")) {
                    continue;
                }
                // A lock cannot be shortened.
                let present = self.call("GET", path.clone(), &[]).ok().filter(|found| found.contains("COMPLIANCE"));
                let present = present.and_then(|found| element(&found, "RetainUntilDate")?.parse::<Timestamp>().ok());
                let remedy =
                    "; --immutable needs a bucket with Object Lock, and a key that may use s3:PutObjectRetention";
                until = until.min(
                    present
                        .filter(|end| *end >= now + self.period)
                        .ok_or_else(|| refusal(&status, &response, remedy))?,
                );
            }
        }
        Ok(until)
    }

    /// Lists the versions of all files by their keys, the newest first.
    fn versions(&self) -> io::Result<BTreeMap<String, Vec<Version>>> {
        let (mut all, mut after) = (BTreeMap::<String, Vec<Version>>::new(), (String::new(), String::new()));
        loop {
            // Old versions of curl sign the parameters in the order in which they are given.
            let path = format!("?{}prefix={}{}&versions=", after.0, encode(&self.prefix), after.1);
            let page = self.call("GET", path, &[])?;
            let document = roxmltree::Document::parse(&page).map_err(io::Error::other)?;
            let root = document.root_element();
            for entry in
                root.children().filter(|entry| entry.has_tag_name("Version") || entry.has_tag_name("DeleteMarker"))
            {
                all.entry(child(entry, "Key")).or_default().push(Version {
                    id: child(entry, "VersionId"),
                    written: child(entry, "LastModified").parse().map_err(io::Error::other)?,
                    is_current: child(entry, "IsLatest") == "true",
                    is_marker: entry.has_tag_name("DeleteMarker"),
                });
            }
            let [key, version] = ["NextKeyMarker", "NextVersionIdMarker"].map(|name| encode(&child(root, name)));
            let next = (format!("key-marker={key}&"), format!("&version-id-marker={version}"));
            if child(root, "IsTruncated") != "true" {
                return Ok(all);
            } else if std::mem::replace(&mut after, next.clone()) == next {
                return Err(io::Error::other("the server repeats a page of its list"));
            }
        }
    }

    /// Makes the versions of a time current again, or only counts them.
    pub(crate) fn rewind(&self, to: Timestamp, is_plan: bool) -> io::Result<RewindReply> {
        // Without versions, hiding a file would destroy it.
        if element(&self.call("GET", "?versioning=".to_owned(), &[])?, "Status").as_deref() != Some("Enabled") {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "its bucket keeps no earlier versions of files",
            ));
        }
        let (all, mut reply) = (self.versions()?, RewindReply::default());
        if all.get(&format!("{}config", self.prefix)).and_then(|versions| at_time(versions, to)).is_none() {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!("it has no versions of a repository from {to} or earlier"),
            ));
        }
        for (key, versions) in &all {
            let is_lock = key.starts_with(&format!("{}locks/", self.prefix));
            let (wanted, path) = (at_time(versions, to).filter(|_| !is_lock), encode(key).replace("%2F", "/"));
            if wanted == versions.iter().find(|version| version.is_current && !version.is_marker) {
                continue;
            }
            *(if wanted.is_some() { &mut reply.restored } else { &mut reply.hidden }) += 1;
            match wanted {
                _ if is_plan => {}
                Some(Version { id, .. }) => {
                    let source = format!("x-amz-copy-source: /{}/{path}?versionId={}", self.name, encode(id));
                    self.call("PUT", path.clone(), &[source, "x-amz-metadata-directive: REPLACE".to_owned()])?;
                    if !self.period.is_zero() {
                        self.lock(&[path.strip_prefix(&self.prefix).unwrap_or(&path).to_owned()])?;
                    }
                }
                None => drop(self.call("DELETE", path, &[])?),
            }
        }
        Ok(reply)
    }
}

/// Returns the version that was current at a time, unless the file did not exist.
fn at_time(versions: &[Version], time: Timestamp) -> Option<&Version> {
    let earlier = versions.iter().rev().filter(|version| version.written <= time);
    earlier.max_by_key(|version| version.written).filter(|version| !version.is_marker)
}

fn child(node: roxmltree::Node<'_, '_>, name: &str) -> String {
    node.children().find(|child| child.has_tag_name(name)).and_then(|child| child.text()).unwrap_or_default().to_owned()
}

fn element(document: &str, name: &str) -> Option<String> {
    roxmltree::Document::parse(document).ok().map(|document| child(document.root_element(), name))
}

fn refusal(status: &str, body: &str, remedy: &str) -> io::Error {
    let (kind, remedy) =
        if status.starts_with('4') { (io::ErrorKind::PermissionDenied, remedy) } else { (io::ErrorKind::Other, "") };
    io::Error::new(
        kind,
        format!("the server responds with {status}: {}{remedy}", element(body, "Message").unwrap_or_default()),
    )
}

fn encode(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
