//! The manual at `/docs/`, and the client, the Terraform provider and the Ansible collection at `/tools/`, each read from a directory.
//!
//! **Invariant**: a request needs no session, so it reaches only files below that directory, and never holds a whole
//! file in memory.

use std::path::Path;

use axum::{
    body::Body,
    http::{HeaderValue, Response, StatusCode, header},
};
use tokio::fs::{self, File};
use tokio_util::io::ReaderStream;

use crate::assets::media_type;

/// File that is returned for a directory.
const INDEX: &str = "index.html";

/// Content security policy. The manual has the same origin as the web interface, so it runs no inline scripts either:
/// `cargo xtask docs` moves those of mdBook into files. Its pages cannot call the API. Without scripts, the table of
/// contents is a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; font-src 'self'; \
                      img-src 'self' data:; frame-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'self'";

/// A directory that everybody can read.
pub(crate) struct PublicFiles {
    /// Its path, with the final slash.
    prefix: &'static str,
    /// HTML for a file that does not exist, and for a directory that does not.
    no_file: &'static str,
    not_installed: &'static str,
}

pub(crate) const MANUAL: PublicFiles = PublicFiles {
    prefix: "/docs/",
    no_file: "<p>The manual has no such page. <a href=\"/docs/\">Open its first page</a>.</p>",
    not_installed: "<p>The manual is not installed on this node.</p>\
        <p>The Debian package installs it in <code>/usr/share/doc/acp/html</code>. In a checkout, build it with \
        <code>cargo xtask docs</code>. To use another directory, set <code>docs_dir</code> in <code>webapi.toml</code>.</p>",
};

pub(crate) const TOOLS: PublicFiles = PublicFiles {
    prefix: "/tools/",
    no_file: "<p>There is no such file. <a href=\"/tools/\">List the tools</a>.</p>",
    not_installed: "<p>The tools are not installed on this node. They are a part of the Debian package.</p>",
};

impl PublicFiles {
    /// Returns whether a path belongs to these files.
    pub(crate) fn has(&self, path: &str) -> bool {
        path.starts_with(self.prefix) || path == self.prefix.trim_end_matches('/')
    }

    /// Returns the file in `dir` that this path names.
    pub(crate) async fn answer(&self, dir: &Path, path: &str) -> Response<Body> {
        let Some(rest) = path.strip_prefix(self.prefix) else { return redirect(self.prefix) };
        if let Some(name) = file_name(rest)
            && let Some(response) = stream(dir, &name).await
        {
            return response;
        }
        let is_installed = fs::try_exists(dir.join(INDEX)).await.unwrap_or(false);
        not_found(if is_installed { self.no_file } else { self.not_installed })
    }
}

/// Returns the relative name of a file. All names are plain, so nothing is decoded. A part that is empty
/// or begins with a dot is refused, because it could lead out of the directory.
fn file_name(path: &str) -> Option<String> {
    let name = if path.is_empty() || path.ends_with('/') { format!("{path}{INDEX}") } else { path.to_owned() };
    let is_plain = |part: &str| {
        let has_plain_bytes = part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        has_plain_bytes && !part.is_empty() && !part.starts_with('.')
    };
    let is_safe = name.split('/').all(is_plain);
    is_safe.then_some(name)
}

async fn stream(dir: &Path, name: &str) -> Option<Response<Body>> {
    let path = dir.join(name);
    let length = fs::metadata(&path).await.ok().filter(std::fs::Metadata::is_file)?.len();
    let file = File::open(&path).await.ok()?;
    let mut response = Response::new(Body::from_stream(ReaderStream::new(file)));
    // The names of scripts, styles and fonts contain a hash of their content.
    let caching = if [".js", ".css", ".woff2"].iter().any(|end| name.ends_with(end)) {
        "public, max-age=3600"
    } else {
        "no-cache"
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type(name)));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(caching));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    Some(response)
}

/// Adds the final slash, which the relative links of the first page need.
fn redirect(to: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(to));
    response
}

fn not_found(text: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("<!doctype html><title>ACP</title>{text}\n")));
    *response.status_mut() = StatusCode::NOT_FOUND;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type(INDEX)));
    response
}
