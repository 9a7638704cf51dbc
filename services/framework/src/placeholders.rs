//! Placeholders in programs, arguments and paths.

use std::path::PathBuf;

use acp_io_daemon::Paths;

/// Values of the placeholders for one unit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlaceholderValues<'a> {
    pub(crate) paths: &'a Paths,
    pub(crate) instance: Option<&'a str>,
    /// Names of file descriptors in the order of their numbers, starting with [`FIRST_FD`].
    pub(crate) descriptors: &'a [String],
}

/// Number of the first passed file descriptor.
pub(crate) const FIRST_FD: usize = 3;

/// Placeholders that have a value in every text. `{instance}` and `{fd:NAME}` depend on the unit.
pub(crate) const DIRECTORIES: [&str; 4] = ["run", "state", "log", "bin"];

/// Returns every text in braces, which may be a placeholder.
pub(crate) fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split('{').skip(1).filter_map(|rest| rest.split_once('}').map(|(name, _)| name))
}

impl PlaceholderValues<'_> {
    /// Replaces all placeholders in a text. Other text in braces, for example JSON, stays unchanged.
    ///
    /// # Errors
    ///
    /// A sentence, if `{fd:NAME}` names a file descriptor that is not passed.
    pub(crate) fn fill(&self, text: &str) -> Result<String, String> {
        let mut filled = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(start) = rest.find('{') {
            filled.push_str(&rest[..start]);
            rest = &rest[start..];
            let value = match rest.find('}') {
                Some(end) => self.value(&rest[1..end])?.map(|value| (value, end + 1)),
                None => None,
            };
            let (value, taken) = value.unwrap_or(("{".to_owned(), 1));
            filled.push_str(&value);
            rest = &rest[taken..];
        }
        filled.push_str(rest);
        Ok(filled)
    }

    /// Replaces all placeholders in a path.
    pub(crate) fn path(&self, text: &str) -> Result<PathBuf, String> {
        self.fill(text).map(PathBuf::from)
    }

    fn value(&self, name: &str) -> Result<Option<String>, String> {
        let place = |path: &PathBuf| Some(path.display().to_string());
        Ok(match name {
            "run" => place(&self.paths.run),
            "state" => place(&self.paths.state_root),
            "log" => place(&self.paths.log),
            "bin" => place(&self.paths.bin),
            "instance" => self.instance.map(str::to_owned),
            _ => match name.strip_prefix("fd:") {
                Some(fd) => Some(self.number(fd)?.to_string()),
                None => None,
            },
        })
    }

    fn number(&self, name: &str) -> Result<usize, String> {
        let index = self.descriptors.iter().position(|known| known == name);
        index
            .map(|index| FIRST_FD + index)
            .ok_or_else(|| format!("{{fd:{name}}} does not match a descriptor; available: {:?}", self.descriptors))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_and_other_braces_stay() {
        let paths = Paths {
            run: "/r".into(),
            state: "/s/framework".into(),
            state_root: "/s".into(),
            log: "/l".into(),
            config: "/c".into(),
            bin: "/b".into(),
        };
        let descriptors = ["varlink".to_owned(), "tap0".to_owned()];
        let places = PlaceholderValues { paths: &paths, instance: Some("x"), descriptors: &descriptors };
        assert_eq!(places.fill("{run}/vmm/{instance}.sock").as_deref(), Ok("/r/vmm/x.sock"));
        assert_eq!(places.fill("{bin} {state} {log}").as_deref(), Ok("/b /s /l"));
        assert_eq!(places.fill("tap,fd={fd:tap0}").as_deref(), Ok("tap,fd=4"));
        assert_eq!(places.fill(r#"{"a":{"b":1}}"#).as_deref(), Ok(r#"{"a":{"b":1}}"#));
        assert_eq!(places.fill("a{").as_deref(), Ok("a{"));
        assert!(
            places.fill("{fd:tap1}").expect_err("there is none").starts_with("{fd:tap1} does not match a descriptor")
        );
    }
}
