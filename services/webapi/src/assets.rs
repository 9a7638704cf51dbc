//! Files of the web interface, packed by `cargo xtask ui`. They are compressed once and never decompressed here.

use std::{collections::BTreeMap, ops::Range};

use axum::{
    body::{Body, Bytes},
    http::{HeaderName, HeaderValue, Response, StatusCode, header},
};

/// A tar archive of compressed files. The file `sources.hash` contains the hash of their sources.
const ARCHIVE: &[u8] = include_bytes!("../ui.tar");
/// Block size of tar archives in bytes.
const BLOCK: usize = 512;
/// File that is returned for all pages.
const PAGE: &str = "index.html";
/// Prefix of files whose names contain a hash of their content.
const HASHED: &str = "assets/";

/// Content security policy. Scripts, styles and fonts come only from this server, no other site can embed a page, and
/// pages connect only to this server. Mantine sets the sizes of elements with style attributes, which needs
/// `unsafe-inline`. This exception does not apply to scripts.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; font-src 'self'; img-src 'self' data:; \
                      connect-src 'self'; worker-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// Positions of the files in the archive, by their names without the suffix for the compression.
#[derive(Debug)]
pub(crate) struct Assets {
    files: BTreeMap<String, File>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct File {
    place: Range<usize>,
    is_compressed: bool,
}

impl Assets {
    /// Returns the files that this program was built with.
    pub(crate) fn embedded() -> Result<Self, String> {
        let files = read(ARCHIVE)?;
        if files.contains_key(PAGE) { Ok(Self { files }) } else { Err(format!("the interface has no {PAGE}")) }
    }

    /// Returns the file at this path, or the page, whose script selects the content.
    pub(crate) fn answer(&self, path: &str) -> Response<Body> {
        let path = path.trim_start_matches('/');
        let named = self.files.get(path).map(|file| (path, file));
        let Some((name, file)) =
            named.or_else(|| Some((PAGE, self.files.get(PAGE)?))).filter(|_| !is_lost(path, named.is_some()))
        else {
            return nothing();
        };
        let mut response = Response::new(Body::from(Bytes::from_static(&ARCHIVE[file.place.clone()])));
        let kept = if name.starts_with(HASHED) { "public, max-age=31536000, immutable" } else { "no-cache" };
        let mut say =
            |name: HeaderName, value| drop(response.headers_mut().insert(name, HeaderValue::from_static(value)));
        say(header::CONTENT_TYPE, media_type(name));
        say(header::CACHE_CONTROL, kept);
        say(header::CONTENT_SECURITY_POLICY, POLICY);
        if file.is_compressed {
            say(header::CONTENT_ENCODING, "br");
        }
        response
    }
}

/// Returns whether the path is a hashed file of an earlier version. The page must not be returned instead, because the
/// browser would treat it as a script.
fn is_lost(path: &str, is_there: bool) -> bool {
    !is_there && path.starts_with(HASHED)
}

fn nothing() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

/// Returns the media type for the extension of a file name.
pub(crate) fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("woff2") => "font/woff2",
        Some("json" | "webmanifest") => "application/json",
        _other => "application/octet-stream",
    }
}

/// Returns the names and positions of the files in a tar archive.
fn read(archive: &[u8]) -> Result<BTreeMap<String, File>, String> {
    let mut files = BTreeMap::new();
    let mut at = 0;
    while let Some(head) = archive.get(at..at + BLOCK).filter(|head| head[0] != 0) {
        let text = |place: Range<usize>| {
            let field = &head[place];
            let end = field.iter().position(|byte| *byte == 0).unwrap_or(field.len());
            String::from_utf8_lossy(&field[..end]).trim().to_owned()
        };
        let name = text(0..100);
        let length =
            usize::from_str_radix(&text(124..136), 8).map_err(|error| format!("the length of {name}: {error}"))?;
        let place = at + BLOCK..at + BLOCK + length;
        if archive.len() < place.end {
            return Err(format!("{name} is cut off"));
        }
        at = place.start + length.next_multiple_of(BLOCK);
        let (name, is_compressed) = match name.strip_suffix(".br") {
            Some(plain) => (plain.to_owned(), true),
            None => (name, false),
        };
        files.insert(name, File { place, is_compressed });
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use sha2::{Digest as _, Sha256};

    use super::*;

    #[test]
    fn pages_and_assets_have_their_own_headers_and_old_assets_are_not_found() {
        let assets = Assets::embedded().expect("it is there");
        let header = |path: &str, name: HeaderName| {
            let response = assets.answer(path);
            response.headers().get(name).map(|value| value.to_str().expect("text").to_owned())
        };
        for page in ["/", "/systems/web", "/sources", "/index.html"] {
            assert_eq!(header(page, header::CONTENT_TYPE).as_deref(), Some("text/html; charset=utf-8"), "{page}");
            assert_eq!(header(page, header::CACHE_CONTROL).as_deref(), Some("no-cache"), "{page}");
        }
        let script = assets.files.keys().find(|name| name.ends_with(".js")).expect("it has scripts");
        assert_eq!(header(script, header::CONTENT_ENCODING).as_deref(), Some("br"));
        assert!(header(script, header::CACHE_CONTROL).is_some_and(|kept| kept.ends_with("immutable")));
        assert_eq!(assets.answer("/assets/index-of-before.js").status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn an_archive_that_is_cut_off_is_refused() {
        assert!(read(&ARCHIVE[..BLOCK]).is_err());
    }

    #[test]
    fn the_archive_was_built_from_these_sources() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("ui");
        let mut lines = Vec::new();
        collect(&root, &root, &mut lines);
        lines.sort();
        let hash =
            lines.iter().fold(Sha256::new(), |hash, (path, digest)| hash.chain_update(format!("{path}\0{digest}\n")));
        let sources = read(ARCHIVE).expect("it is whole").get("sources.hash").expect("it says so").place.clone();
        let built = String::from_utf8_lossy(&ARCHIVE[sources]);
        assert_eq!(built.trim(), hex(&hash.finalize()), "the interface was changed since: run `cargo xtask ui`");
    }

    fn collect(root: &Path, folder: &Path, lines: &mut Vec<(String, String)>) {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("listed").path();
            let name = path.strip_prefix(root).expect("below").to_str().expect("text").to_owned();
            if path.ends_with("node_modules") || path.ends_with("dist") {
                continue;
            }
            if path.is_dir() {
                collect(root, &path, lines);
            } else {
                lines.push((name, hex(&Sha256::digest(fs::read(&path).expect("a file")))));
            }
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
