//! Machines on ESXi or vCenter. A script with pyvmomi holds the session, and `nbdkit` serves the disks from the datastore.
//!
//! **Invariants**: only a shutdown changes the source. The script reverts it unless the import succeeds, also if this process is killed.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    os::unix::process::CommandExt as _,
    process::{Child, ChildStdout, Command, Stdio},
    sync::{Arc, Mutex, PoisonError},
};

use acp_base::{Failure, from_base64};
use acp_core_import::base_name;
use serde_json::{Value, json};

use crate::files::{Part, Scratch};

/// A session with a server.
#[derive(Debug)]
pub struct Vsphere {
    script: Mutex<(Child, BufReader<ChildStdout>)>,
    /// Has the sockets and the cookie.
    _directory: tempfile::TempDir,
}

/// A machine on that server.
#[derive(Clone, Debug)]
pub struct RemoteMachine {
    /// Its name there.
    pub name: String,
    /// `poweredOn`, `poweredOff` or `suspended`, when the session began.
    pub state: String,
    /// Its VMX file, like `[datastore1] web/web.vmx`.
    pub file: String,
    is_vsan: bool,
    index: usize,
    server: Arc<Vsphere>,
}

impl Vsphere {
    /// Logs in at `HOST[:PORT]`, and lists the machines. `fingerprint` is the SHA-256 hash of a certificate that this host does not trust.
    pub fn list(
        host: &str,
        (user, password): (&str, &str),
        fingerprint: Option<&str>,
        scratch: &Scratch,
    ) -> Result<Vec<RemoteMachine>, Failure> {
        let (directory, mut command) = (scratch.directory()?, Command::new("/usr/bin/python3"));
        // Ctrl-C must not end it before it has started a machine again.
        command.args(["-I", "-c", include_str!("vsphere.py")]).process_group(0);
        let missing =
            |error| Failure::precondition(format!("cannot run Python: {error}; apt install python3-pyvmomi nbdkit"));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().map_err(missing)?;
        let output = BufReader::new(child.stdout.take().expect("it has a pipe"));
        let login = json!({ "host": host, "user": user, "password": password, "fingerprint": fingerprint, "directory": directory.path() });
        let server = Arc::new(Self { script: Mutex::new((child, output)), _directory: directory });
        let machine = |(index, found): (usize, &Value)| {
            let [name, state, file] = ["name", "state", "file"]
                .map(|key| found[key].as_str().unwrap_or_default().replace(char::is_control, ""));
            RemoteMachine { name, state, file, is_vsan: found["is_vsan"] == true, index, server: Arc::clone(&server) }
        };
        Ok(server.call("login", &login)?.as_array().into_iter().flatten().enumerate().map(machine).collect())
    }

    fn call(&self, verb: &str, arguments: &Value) -> Result<Value, Failure> {
        let ((child, output), mut line) =
            (&mut *self.script.lock().unwrap_or_else(PoisonError::into_inner), String::new());
        let sent = child.stdin.as_mut().map(|input| writeln!(input, "{}", json!([verb, arguments])));
        let reply = sent.and_then(Result::ok).and_then(|()| output.read_line(&mut line).ok());
        let reply = reply.and_then(|_length| serde_json::from_str::<Result<Value, String>>(&line).ok());
        let reply = reply.ok_or_else(|| Failure::unavailable("the script that talks to the server has ended"))?;
        reply.map_err(|reason| Failure::precondition(reason.replace(char::is_control, " ")))
    }
}

impl Drop for Vsphere {
    fn drop(&mut self) {
        // This closes its input.
        drop(self.script.get_mut().unwrap_or_else(PoisonError::into_inner).0.wait());
    }
}

impl RemoteMachine {
    fn call(&self, verb: &str, path: &str) -> Result<String, Failure> {
        let arguments = if path.is_empty() {
            json!({ "machine": self.index })
        } else {
            json!({ "machine": self.index, "path": path })
        };
        Ok(self.server.call(verb, &arguments)?.as_str().unwrap_or_default().to_owned())
    }

    /// Returns whether it is powered off now.
    pub fn is_off(&self) -> Result<bool, Failure> {
        Ok(self.call("state", "")? == "poweredOff")
    }

    /// Shuts the guest down, and waits until it is off.
    pub fn shut_down(&self) -> Result<(), Failure> {
        self.call("shut_down", "").map(drop).map_err(|failure| failure.context("cannot shut it down"))
    }

    /// Ends its import. Returns whether the machine was started again, because it was shut down in vain.
    pub fn finish(&self, is_imported: bool) -> Result<bool, Failure> {
        Ok(self.server.call("finish", &json!({ "is_imported": is_imported }))? == true)
    }

    pub(crate) fn description(&self, scratch: &Scratch) -> Result<Part, Failure> {
        if self.is_vsan {
            return Err(Failure::precondition(
                "its disks are objects in vSAN or vVols; export it as an OVA, and import that file",
            ));
        }
        self.fetch(base_name(self.file.split_once("] ").map_or("", |(_store, path)| path)), scratch)
    }

    /// Copies a small file. A relative path begins in the directory of the description.
    pub(crate) fn fetch(&self, path: &str, scratch: &Scratch) -> Result<Part, Failure> {
        scratch.store(base_name(path), from_base64(&self.call("read", path)?).unwrap_or_default().as_slice())
    }

    /// Returns an NBD socket with the content of a file.
    pub(crate) fn serve(&self, path: &str) -> Result<String, Failure> {
        self.call("serve", path)
    }
}
