//! Finds the path of an error in a JSON text, like `disks[1].size`.
//!
//! The path is computed from the position of the error, and only if there is an error. A deserializer that tracks the
//! path would have to be compiled for each type.

/// Describes an error in a JSON text by the path of its value and the reason, like `disks[1].size: invalid type`. Line
/// and column are left out, because they do not help a user who typed a command.
pub fn explain_json_error(text: &str, error: &serde_json::Error) -> String {
    let (path, message) = (place(text, error), error.to_string());
    let reason = message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _position)| reason);
    if path.is_empty() { reason.to_owned() } else { format!("{path}: {reason}") }
}

/// Returns the path of the value that caused `error`; empty for the whole text.
fn place(text: &str, error: &serde_json::Error) -> String {
    let line_start: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let end = line_start.saturating_add(error.column()).min(text.len());
    path(&text.as_bytes()[..end])
}

/// An object or list that is not closed yet.
enum OpenContainer<'a> {
    /// An object, with the key whose value is being read.
    Object(Option<&'a [u8]>),
    /// A list, with the index of the current item.
    List(usize),
}

fn path(text: &[u8]) -> String {
    let mut open = Vec::new();
    let mut at = 0;
    let mut last_text: &[u8] = &[];
    while let Some(byte) = text.get(at) {
        match byte {
            b'{' => open.push(OpenContainer::Object(None)),
            b'[' => open.push(OpenContainer::List(0)),
            // An error at a closing bracket concerns the whole object or list: a field is missing.
            b'}' | b']' => drop(open.pop()),
            b':' => {
                if let Some(OpenContainer::Object(key)) = open.last_mut() {
                    *key = Some(last_text);
                }
            }
            b',' => match open.last_mut() {
                Some(OpenContainer::Object(key)) => *key = None,
                Some(OpenContainer::List(index)) => *index += 1,
                None => {}
            },
            b'"' => {
                let start = at + 1;
                at = start;
                while text.get(at).is_some_and(|byte| *byte != b'"') {
                    at += if text[at] == b'\\' { 2 } else { 1 };
                }
                last_text = text.get(start..at).unwrap_or_default();
            }
            _ => {}
        }
        at += 1;
    }
    let mut path = String::new();
    for step in open {
        match step {
            OpenContainer::Object(Some(key)) => {
                if !path.is_empty() {
                    path.push('.');
                }
                path.push_str(&String::from_utf8_lossy(key));
            }
            OpenContainer::List(index) => path.push_str(&format!("[{index}]")),
            OpenContainer::Object(None) => {}
        }
    }
    path
}
