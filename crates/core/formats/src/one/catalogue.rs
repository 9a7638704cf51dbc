//! The operator's catalogue of images. The keys of all other configuration files are the same in format 2.

use toml::de::DeTable;

/// Name of the file in the configuration directory.
pub const FILE: &str = "images.toml";

/// Returns the text with the key `about` renamed, and with its comments and its layout. Returns `None` if nothing changes, also
/// for a file that is no TOML.
pub fn convert(text: &str) -> Option<String> {
    let document = DeTable::parse(text).ok()?;
    let entries = document.get_ref().values().filter_map(|entry| entry.get_ref().as_table());
    let keys = entries.flat_map(|entry| entry.keys()).filter(|key| key.get_ref() == "about");
    let mut places: Vec<_> = keys.map(|key| key.span()).collect();
    places.sort_by_key(|place| place.start);
    let mut new = text.to_owned();
    places.into_iter().rev().for_each(|place| new.replace_range(place, "description"));
    (new != text).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_key_of_an_entry_is_renamed() {
        let text =
            |key: &str| format!("# about\nb = {{ {key} = 'x' }}\n[about]\n{key} = '''\nabout = 1'''\nurl = 'about'\n");
        assert_eq!(convert(&text("about")), Some(text("description")));
        assert_eq!(convert(&text("description")), None);
    }
}
