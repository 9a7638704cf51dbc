//! The header of saved memory. It stays in its snapshot, and is converted when it is read.

use acp_base::fnv1a;

/// Returns the processor of a saved machine as format 2 names it. `host_flags` is the line `flags` of `/proc/cpuinfo`.
///
/// With the model `host`, format 1 has stored a hash of that line instead of the guest's features. A hash that differs stays in
/// the name, so that the memory is refused as before.
pub fn processor<'a>(saved: &'a str, host_flags: &str) -> &'a str {
    saved.strip_suffix(&format!(" ({:x})", fnv1a(host_flags.bytes()))).unwrap_or(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_removed_only_on_the_same_processor() {
        let saved = format!("Some CPU ({:x})", fnv1a(*b"fpu sse2"));
        assert_eq!([processor(&saved, "fpu sse2"), processor(&saved, "fpu")], ["Some CPU", saved.as_str()]);
        assert_eq!(processor("Some CPU (R)", "fpu"), "Some CPU (R)");
    }
}
