//! A user's own machine: `acpctl` without any socket of a node, and a browser's requests. Both use only port 9943.

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use acp_base::Mutex;
use acp_dev_testkit::{Layout, terminal::Terminal};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

/// Password of all users.
pub(crate) const PASSWORD: &str = "correct horse ä\"";

/// A machine with its own home directory, in the network namespace of a node.
pub(crate) struct Laptop<'a> {
    layout: &'a Layout,
    pub(crate) home: PathBuf,
    /// Address of the server that it uses, as `https://HOST:PORT`.
    pub(crate) url: String,
    /// Last byte of the address that the next requests of the browser come from, if the server is on loopback.
    pub(crate) source: Mutex<u8>,
}

impl<'a> Laptop<'a> {
    pub(crate) fn new(layout: &'a Layout, home: PathBuf, host: &str) -> Self {
        Self { layout, home, url: format!("https://{host}:9943"), source: Mutex::new(1) }
    }

    fn output(&self, program: &Path, arguments: &[&str], input: &str) -> Result<Output> {
        self.layout.namespace().run(|| {
            let mut command = Command::new(program);
            command.args(arguments).env_clear().env("HOME", &self.home).env("NO_COLOR", "1").current_dir(&self.home);
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
            // The program may end without reading.
            drop(child.stdin.take().context("no input")?.write_all(input.as_bytes()));
            Ok(child.wait_with_output()?)
        })
    }

    /// Runs `acpctl` with this input. The error contains its message.
    pub(crate) fn typed(&self, arguments: &[&str], input: &str) -> Result<String> {
        let Output { status, stdout, stderr } = self.output(&self.layout.bin().join("acpctl"), arguments, input)?;
        ensure!(status.success(), "acpctl {arguments:?}: {status}: {}", String::from_utf8_lossy(&stderr));
        Ok(String::from_utf8(stdout)?)
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Result<String> {
        self.typed(arguments, "")
    }

    /// Checks that a command fails with this text.
    pub(crate) fn refused(&self, arguments: &[&str], text: &str) -> Result<()> {
        let said = self.run(arguments);
        ensure!(said.as_ref().is_err_and(|error| error.to_string().contains(text)), "expected {text:?}: {said:?}");
        Ok(())
    }

    /// Starts `acpctl` on a terminal.
    pub(crate) fn terminal(&self, arguments: &[&str]) -> Result<Terminal> {
        let (program, home) = (self.layout.bin().join("acpctl"), self.home.to_str().context("a path")?);
        self.layout.namespace().run(|| Terminal::run(&program, arguments, &[("HOME", home), ("TERM", "xterm")]))
    }

    /// Logs in with the password, and a code if there is one.
    pub(crate) fn login(&self, fingerprint: &str, user: &str, code: &str) -> Result<String> {
        self.typed(
            &["login", &self.url, "--fingerprint", fingerprint, "--password", user],
            &format!("{PASSWORD}\n{code}\n"),
        )
    }

    /// Returns the token of the only context.
    pub(crate) fn token(&self) -> Result<String> {
        let text = fs::read_to_string(self.home.join(".config/acp/contexts.toml"))?;
        Ok(text.split('"').find(|word| word.starts_with("acps.")).context("there is no token")?.to_owned())
    }

    /// Sends a request as a page of the server does, with its cookies and these headers.
    pub(crate) fn http(&self, method: &str, path: &str, headers: &[&str], body: &Value) -> Result<(u16, Value)> {
        let (url, origin) = (format!("{}{path}", self.url), format!("Origin: {}", self.url));
        let mut words =
            vec!["-sSk", "-m", "40", "-b", "cookies", "-c", "cookies", "-w", "\n%{http_code}", "-X", method, &url];
        let source = format!("127.0.0.{}", *self.source.lock());
        words.extend(["--interface", &source].into_iter().filter(|_word| self.url.contains("//127.")));
        words.extend(
            [origin.as_str(), "Content-Type: application/json"].iter().chain(headers).flat_map(|header| ["-H", header]),
        );
        words.extend(["--data-binary", "@-"].into_iter().filter(|_word| !body.is_null()));
        let output = self.output(Path::new("/usr/bin/curl"), &words, &body.to_string())?;
        let text = String::from_utf8(output.stdout)?;
        let (body, status) =
            text.rsplit_once('\n').with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
        Ok((status.parse()?, serde_json::from_str(body).unwrap_or_else(|_text| json!(body))))
    }

    /// Follows redirects as a browser does, and returns the last address.
    pub(crate) fn follow(&self, url: &str) -> Result<String> {
        let words =
            ["-sSkL", "-m", "40", "-c", "cookies-of-provider", "-o", "/dev/null", "-w", "%{url_effective}", url];
        Ok(String::from_utf8(self.output(Path::new("/usr/bin/curl"), &words, "")?.stdout)?)
    }

    /// Sends a request that must get this status.
    pub(crate) fn expect(&self, status: u16, method: &str, path: &str, body: &Value) -> Result<Value> {
        let (got, reply) = self.http(method, path, &[], body)?;
        ensure!(got == status, "{method} {path}: status {got} instead of {status}: {reply}");
        Ok(reply)
    }

    /// Sets the password with the link that `user create` or `user reset` has printed.
    pub(crate) fn set_up(&self, printed: &str) -> Result<()> {
        let link = printed.split_once("#setup=").with_context(|| format!("no link in {printed:?}"))?.1.trim();
        self.expect(200, "POST", "/session/setup", &json!({ "link": link, "password": PASSWORD })).map(drop)
    }

    /// Runs `acpctl login`, and approves it in the browser, which is signed in.
    pub(crate) fn login_by_browser(&self) -> Result<()> {
        let mut login = self.terminal(&["login", &self.url])?;
        login.wait_for_text("[y/N]", crate::fixtures::world::LIMIT)?;
        login.write(b"y\n")?;
        let code = login.wait_for_screen("the code", crate::fixtures::world::LIMIT, |screen| {
            let code = screen.split_once("enter the code ").and_then(|(_, rest)| rest.get(..9));
            code.map(str::to_lowercase).ok_or_else(|| screen.to_owned())
        })?;
        let path = format!("/session/device/{code}");
        let waiting = self.expect(200, "GET", &path, &Value::Null)?;
        ensure!(waiting["program"].as_str().is_some_and(|program| program.starts_with("acpctl on ")), "{waiting}");
        self.expect(204, "POST", &path, &Value::Null)?;
        ensure!(login.wait_exit(crate::fixtures::world::LIMIT)? == 0, "{}", login.screen());
        self.expect(404, "POST", &path, &Value::Null).map(drop)
    }
}

/// Returns the fingerprint of a node's certificate for browsers.
pub(crate) fn fingerprint(layout: &Layout) -> Result<String> {
    let mut webapi = acp_dev_testkit::varlink::Conversation::open(&layout.socket("webapi"))?;
    let reply = webapi.call("acp.webapi.GetEndpoint", json!({}))?;
    Ok(reply["parameters"]["fingerprint"].as_str().with_context(|| reply.to_string())?.to_owned())
}
