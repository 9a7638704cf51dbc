//! Parses random bytes as images, and random text as names and sources: nothing that is accepted refers to a file outside the pool.

use acp_core_storage::{Content, DISK_BYTES_MAX, Source, inspect};
use acp_dev_fuzz::{check, peak_bytes};

const CRATE: &str = env!("CARGO_MANIFEST_DIR");
/// Memory limit of the parser. A header contains two names, with at most 1,023 bytes and the length of an extension. As text, each byte may
/// need three bytes.
const MEMORY: usize = 16 * 1024;

#[test]
fn accepted_images_are_within_limits() {
    check(CRATE, "image", |head| {
        for length in [head.len() as u64, 1 << 20, u64::MAX] {
            let (found, peak) = peak_bytes(|| inspect(head, length));
            assert!(peak <= MEMORY + 4 * head.len(), "{peak} bytes for {}", head.len());
            match found {
                Ok(Content::Qcow2(header)) => {
                    assert!(matches!(header.version, 2 | 3) && (9..=21).contains(&header.cluster_bits), "{header:?}");
                    assert!(header.virtual_size.bytes() <= DISK_BYTES_MAX, "{header:?}");
                    let again = inspect(head, length);
                    assert_eq!(again, Ok(Content::Qcow2(header)));
                }
                Ok(Content::Raw { size, .. }) => assert!(size.bytes() <= length && size.bytes() <= DISK_BYTES_MAX),
                Ok(Content::Container(_, size)) => assert_eq!(size.bytes(), length),
                Err(error) => assert!(!error.to_string().is_empty()),
            }
        }
    });
}

#[test]
fn parsed_sources_round_trip_and_hide_credentials() {
    check(CRATE, "text", |bytes| {
        let text = String::from_utf8_lossy(bytes);
        if let Ok(source) = Source::parse(&text) {
            assert_eq!(source.secret(), text);
            let line = source.to_curl_config();
            assert_eq!(line.matches('\n').count(), 1, "one setting, one line: {line:?}");
            let shown = source.to_string();
            let scheme = shown.split(':').next().unwrap_or_default().to_ascii_lowercase();
            assert!(matches!(scheme.as_str(), "http" | "https"), "{shown}");
            let credentials = text.split("//").nth(1).and_then(|rest| rest.split(['/', '?', '#']).next());
            if let Some((secret, _)) = credentials.and_then(|host| host.rsplit_once('@')) {
                // A directory may have the same name as the user.
                let is_elsewhere = secret.len() < 4 || text.matches(secret).count() > 1;
                assert!(is_elsewhere || !shown.contains(secret), "{shown} tells {secret}");
            }
        }
    });
}
