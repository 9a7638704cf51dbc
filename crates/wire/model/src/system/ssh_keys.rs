//! Public SSH keys, in the form of lines of `authorized_keys`. Every option, field and file with such keys is read here.

use acp_base::from_base64;

/// Size of the smallest public key, that of Ed25519.
const KEY_BYTES_MIN: usize = 32;

/// Beginnings of the options that can precede a key (`sshd(8)`, "AUTHORIZED_KEYS FILE FORMAT").
const OPTIONS: &str = "agent-forwarding cert-authority command= environment= expiry-time= from= no- permitlisten= \
                       permitopen= port-forwarding principals= pty restrict tunnel= user-rc verify-required x11-forwarding";

/// Reason why a text gives no keys. It never quotes the text, which may be a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text has only comments and empty lines.
    #[error("it contains no public SSH key; give a file like ~/.ssh/id_ed25519.pub")]
    Empty,
    /// The text is in the form of RFC 4716, or a private key.
    #[error(
        "this is not a public SSH key in the form of OpenSSH; use the file that ends with .pub, or convert one of PuTTY: ssh-keygen -i -f FILE"
    )]
    OtherForm,
    /// A line is something else, or a part of a key.
    #[error("this is not a public SSH key, or only a part of one; write one line like `ssh-ed25519 AAAA... me@home`")]
    Invalid,
}

/// Returns the keys in a text.
///
/// # Errors
/// If it has none, or a line that is neither a key nor a comment.
pub fn read(text: &str) -> Result<Vec<String>, KeyError> {
    let keys = lines(text);
    match keys.iter().find(|line| !is_key(line)) {
        None if keys.is_empty() => Err(KeyError::Empty),
        None => Ok(keys),
        Some(line) if line.starts_with("----") => Err(KeyError::OtherForm),
        Some(_other) => Err(KeyError::Invalid),
    }
}

/// Returns the keys in an item of a list, which can be a whole file. An invalid item stays as it is.
pub fn cleaned(item: &str) -> Vec<String> {
    read(item).unwrap_or_else(|_invalid| vec![item.to_owned()])
}

/// Returns the lines without comments. A text that another program has decoded or joined can still have byte order marks.
fn lines(text: &str) -> Vec<String> {
    let lines =
        text.split(['\r', '\n']).map(|line| line.replace('\u{feff}', "").trim().replace(char::is_whitespace, " "));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

fn is_key(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let has_options = OPTIONS.split(' ').any(|option| line.to_ascii_lowercase().starts_with(option));
    let is_pair = |[kind, data]: &[&str; 2]| from_base64(data).is_some_and(|key| is_whole(kind, &key));
    words.array_windows().position(is_pair).is_some_and(|at| at == 0 || has_options)
}

/// Returns whether a key consists of its type and further fields, each after its length (RFC 4253, 6.6).
fn is_whole(kind: &str, mut key: &[u8]) -> bool {
    let mut fields = Vec::new();
    while let Some((length, rest)) = key.split_first_chunk() {
        let Some((field, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize) else { return false };
        fields.push(field);
        key = rest;
    }
    let Some((name, numbers)) = fields.split_first() else { return false };
    key.is_empty() && *name == kind.as_bytes() && numbers.iter().any(|field| field.len() >= KEY_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA me@home";

    #[test]
    fn a_key_is_the_same_however_its_file_was_saved() {
        for text in [format!("\u{feff}{KEY}\r\n"), format!("# Anna\r\r  {KEY} "), KEY.replace(' ', "\t")] {
            assert_eq!(read(&text), Ok(vec![KEY.to_owned()]), "{text:?}");
        }
        let limited = format!("command=\"echo a b\",no-pty {KEY}");
        assert_eq!(read(&format!("{limited}\n\u{feff}{KEY}")), Ok(vec![limited, KEY.to_owned()]));
    }

    #[test]
    fn a_text_that_lets_nobody_in_is_refused() {
        for text in ["", "\u{feff}\r\n", "# Anna\n"] {
            assert_eq!(read(text), Err(KeyError::Empty), "{text:?}");
        }
        let with_word = format!("Anna: {KEY}");
        for text in [&KEY[..32], &KEY[..76], &KEY[1..], &KEY[12..], &with_word, &KEY.replace("ed25519", "rsa")] {
            assert_eq!(read(text), Err(KeyError::Invalid), "{text:?}");
        }
        assert_eq!(read("---- BEGIN SSH2 PUBLIC KEY ----\nAAAA"), Err(KeyError::OtherForm));
    }
}
