//! Command line of the shim.

use std::{ffi::OsString, path::PathBuf};

const USAGE: &str =
    "usage: acp-shim run UNIT | acp-shim respawn [--log FILE] [--notify SOCKET] -- PROGRAM [ARGUMENT...]";

/// Role of this process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Shim of a unit. The unit's name in the arguments is only information for users of `ps`.
    Run,
    /// Process that executes the unit's program.
    Exec,
    /// Process that sets the id mappings of a unit's user namespace.
    Map {
        /// PID of the unit's process.
        pid: u32,
        /// First id on the host.
        first: u32,
    },
    /// Guard of the framework.
    Guard {
        /// Log file for the program's output. Default: the output of the guard.
        log: Option<PathBuf>,
        /// Socket for the program's signs of life. Without it, there is no watchdog.
        notify: Option<PathBuf>,
        /// The program and its arguments.
        program: Vec<OsString>,
    },
    /// Process that executes the guarded program.
    Guarded {
        /// The program and its arguments.
        program: Vec<OsString>,
    },
}

impl Mode {
    pub(crate) fn parse(arguments: Vec<OsString>) -> Result<Self, String> {
        let mut arguments = arguments.into_iter();
        let mode = arguments.next().ok_or(USAGE)?;
        match mode.to_str() {
            Some("run") => Ok(Self::Run),
            Some("exec") => Ok(Self::Exec),
            Some("map") => {
                let mut number = || arguments.next()?.to_str()?.parse().ok();
                number().zip(number()).map(|(pid, first)| Self::Map { pid, first }).ok_or_else(|| USAGE.to_owned())
            }
            Some("guarded") => Ok(Self::Guarded { program: program(arguments.collect())? }),
            Some("respawn") => Self::guard(arguments),
            _ => Err(USAGE.to_owned()),
        }
    }

    fn guard(mut arguments: impl Iterator<Item = OsString>) -> Result<Self, String> {
        let (mut log, mut notify) = (None, None);
        loop {
            let argument = arguments.next().ok_or(USAGE)?;
            match argument.to_str() {
                Some("--log") => log = Some(PathBuf::from(arguments.next().ok_or(USAGE)?)),
                Some("--notify") => notify = Some(PathBuf::from(arguments.next().ok_or(USAGE)?)),
                Some("--") => return Ok(Self::Guard { log, notify, program: program(arguments.collect())? }),
                _ => return Err(format!("{}: {USAGE}", argument.to_string_lossy())),
            }
        }
    }
}

fn program(words: Vec<OsString>) -> Result<Vec<OsString>, String> {
    if words.is_empty() { Err(USAGE.to_owned()) } else { Ok(words) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Mode, String> {
        Mode::parse(line.split_whitespace().map(OsString::from).collect())
    }

    #[test]
    fn modes_are_parsed_and_invalid_arguments_are_rejected() {
        assert_eq!(parse("run network"), Ok(Mode::Run));
        assert_eq!(parse("map 7 1000"), Ok(Mode::Map { pid: 7, first: 1000 }));
        let program = || vec!["/bin/x".into(), "--log".into(), "y".into()];
        assert_eq!(parse("respawn -- /bin/x --log y"), Ok(Mode::Guard { log: None, notify: None, program: program() }));
        assert_eq!(
            parse("respawn --log f --notify n -- /bin/x --log y"),
            Ok(Mode::Guard { log: Some("f".into()), notify: Some("n".into()), program: program() })
        );
        for nonsense in ["", "fly", "respawn", "respawn --", "respawn /bin/x", "respawn --log", "map 7", "map x 1"] {
            assert!(parse(nonsense).is_err(), "{nonsense}");
        }
    }
}
