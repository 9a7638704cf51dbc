//! Input of secrets: from a file, from standard input, or typed without echo.

use std::{
    fs::File,
    io::{self, BufRead, IsTerminal, Read as _},
    path::Path,
};

use acp_base::{Code, Failure};

use crate::{args::TokenSource, error, terminal::RawMode};

/// Maximum length of a secret in bytes. A token has 134.
const SECRET_BYTES_MAX: usize = 1024;

/// File name that stands for standard input.
const STDIN: &str = "-";

/// Prefix of all tokens.
const TOKEN_PREFIX: &str = "acpt.";

/// Control characters that a terminal in raw mode sends for special keys.
const INTERRUPT: u8 = 0x03;
const END: u8 = 0x04;
const BACKSPACE: [u8; 2] = [0x08, 0x7f];

/// Returns the token from the given source, or `None` if no source is given.
pub(crate) fn token(source: TokenSource) -> Result<Option<String>, Failure> {
    let text = match source {
        TokenSource { token: Some(token), .. } => token,
        TokenSource { token_file: Some(file), .. } => read(&file, "Token: ")?,
        TokenSource { .. } => return Ok(None),
    };
    checked(text.trim()).map(Some)
}

/// Reads a new password. If it is typed, it must be entered twice.
pub(crate) fn password(file: &Path) -> Result<String, Failure> {
    let once = |prompt: &str| read(file, prompt).map(|line| line.trim_end_matches(['\r', '\n']).to_owned());
    let password = once("Password: ")?;
    if password.is_empty() {
        return Err(Failure::invalid("the password is empty: nothing was changed"));
    }
    if is_typed(file) && once("The same again: ")? != password {
        return Err(Failure::invalid("these are two passwords: nothing was changed"));
    }
    Ok(password)
}

/// Reads a secret from the terminal, or the next line of standard input.
pub(crate) fn line(prompt: &str) -> Result<String, Failure> {
    read(Path::new(STDIN), prompt).map(|line| line.trim_end_matches(['\r', '\n']).to_owned())
}

fn is_typed(file: &Path) -> bool {
    file == Path::new(STDIN) && io::stdin().is_terminal()
}

/// Returns the first line of a file or of standard input, or the typed text.
fn read(file: &Path, prompt: &str) -> Result<String, Failure> {
    if is_typed(file) {
        return ask(prompt);
    }
    if file == Path::new(STDIN) {
        return first_line(io::stdin().lock(), "the standard input");
    }
    let name = file.display().to_string();
    let (mut bytes, bound) = (Vec::new(), u64::try_from(SECRET_BYTES_MAX).unwrap_or(u64::MAX));
    let text = File::open(file)
        .and_then(|file| file.take(bound).read_to_end(&mut bytes))
        .and_then(|_length| crate::text_file::decode(&bytes));
    first_line(text.map_err(|error| unreadable(&name, &error))?.as_bytes(), &name)
}

/// Checks the format of a token. The error message does not contain the text, because it may be another secret.
pub(crate) fn checked(text: &str) -> Result<String, Failure> {
    let is_hex = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    // A join code has addresses before its token.
    let token =
        text.strip_prefix("acpj/").and_then(|code| code.split_once('/')).map_or(text, |(_addresses, token)| token);
    let parts = token.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split_once('.'));
    match parts {
        Some((authority, secret)) if is_hex(authority) && is_hex(secret) => Ok(text.to_owned()),
        _ => Err(Failure::invalid(
            "this is no token: `acpctl node token create` on a member prints one, acpt.AUTHORITY.SECRET",
        )),
    }
}

fn first_line(input: impl BufRead, name: &str) -> Result<String, Failure> {
    let mut line = String::new();
    let bound = u64::try_from(SECRET_BYTES_MAX).unwrap_or(u64::MAX);
    input.take(bound).read_line(&mut line).map_err(|error| unreadable(name, &error))?;
    Ok(line)
}

fn unreadable(name: &str, error: &io::Error) -> Failure {
    Failure::invalid(format!("no secret can be read from {name}: {error}"))
}

/// Prompts for a secret on the terminal, without echo.
fn ask(prompt: &str) -> Result<String, Failure> {
    let broken = |error: io::Error| Failure::internal(format!("cannot ask: {error}"));
    let raw = RawMode::enter().map_err(broken)?;
    io::Write::write_all(&mut io::stderr(), prompt.as_bytes()).map_err(broken)?;
    let typed = typed(io::stdin().lock());
    drop(raw);
    error::say("");
    typed
}

/// Reads a line in raw mode, in which special keys arrive as bytes.
fn typed(input: impl BufRead) -> Result<String, Failure> {
    let mut text = Vec::new();
    for byte in input.bytes() {
        match byte.map_err(|error| unreadable("the terminal", &error))? {
            b'\r' | b'\n' => break,
            INTERRUPT | END => return Err(Failure::new(Code::Cancelled, "nothing was given: nothing was changed")),
            byte if BACKSPACE.contains(&byte) => drop(text.pop()),
            _ if text.len() == SECRET_BYTES_MAX => return Err(Failure::invalid("that is too long for a secret")),
            byte => text.push(byte),
        }
    }
    String::from_utf8(text).map_err(|_other_bytes| Failure::invalid("that is no text in UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_validated_and_not_echoed_in_errors() {
        assert_eq!(checked("acpt.0aF.77"), Ok("acpt.0aF.77".to_owned()));
        assert_eq!(checked("acpj/10.0.0.1:9932/acpt.0a.7"), Ok("acpj/10.0.0.1:9932/acpt.0a.7".to_owned()));
        for bad in ["", "acpt", "acpt..", "acpt.00", "acpt.00.", "acpk.00.00", "acpt.00.zz", "acpt.0.1.2"] {
            let failure = checked(bad).expect_err(bad);
            assert_eq!(failure.code, Code::InvalidArgument);
            assert!(bad.len() < 6 || !failure.message.contains(bad), "{failure}");
        }
    }

    #[test]
    fn only_the_first_line_of_a_file_counts() {
        assert_eq!(first_line("acpt.1.2\nrest".as_bytes(), "x").expect("a line"), "acpt.1.2\n");
        assert_eq!(first_line([b'a'; 5000].as_slice(), "x").expect("cut").len(), SECRET_BYTES_MAX);
        assert!(first_line([0xff, b'\n'].as_slice(), "x").is_err());
    }

    #[test]
    fn secret_input_handles_backspace_enter_and_ctrl_c() {
        assert_eq!(typed(b"acx\x7fpt\rnever".as_slice()), Ok("acpt".to_owned()));
        assert_eq!(typed(b"\x08a".as_slice()), Ok("a".to_owned()));
        assert_eq!(typed(b"acpt\x03\r".as_slice()).expect_err("left").code, Code::Cancelled);
        assert_eq!(typed([b'a'; SECRET_BYTES_MAX + 1].as_slice()).expect_err("long").code, Code::InvalidArgument);
    }

    #[test]
    fn a_password_file_may_have_a_byte_order_mark() {
        let (file, marked) = (tempfile::NamedTempFile::new().expect("a file"), "\u{feff}s3cret\r\n");
        for bytes in [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.as_bytes().to_vec()] {
            std::fs::write(file.path(), bytes).expect("written");
            assert_eq!(password(file.path()).expect("it is read"), "s3cret");
        }
    }
}
