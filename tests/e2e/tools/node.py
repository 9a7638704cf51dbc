"""Access to the node under test, for the scripts in this directory."""

import contextlib
import hashlib
import json
import os
import select
import socket
import ssl
import subprocess
import threading
from pathlib import Path
from urllib.parse import urlsplit

BIN = Path(os.environ["TEST_BIN"])
# Maximum time of one command.
COMMAND_MAX_S = 400


def run(*command, status=0, says=(), env=None):
    """Runs a command, checks its exit status and that it prints these texts, and returns its standard output."""
    done = subprocess.run(
        command,
        env={**os.environ, **(env or {})},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_MAX_S,
        check=False,
    )
    said = " ".join((done.stdout + done.stderr).split())
    is_expected = done.returncode == status and all(text in said for text in says)
    assert is_expected, f"{command} ended with {done.returncode}, and should say {says}:\n{done.stdout}{done.stderr}"
    return done.stdout


def acpctl(line, **expected):
    return run(BIN / "acpctl", "--context", "local", "--yes", *line.split(), **expected)


def show(kind, name):
    return json.loads(acpctl(f"-o json {kind} show {name}"))


@contextlib.contextmanager
def key(name, scope):
    """Creates an API key, and returns the file that contains it."""
    file = Path(f"{name}.key").resolve()
    file.touch(0o600)
    file.write_text(acpctl(f"key create {name} --scope {scope}"))
    try:
        yield str(file)
    finally:
        acpctl(f"key revoke {name}")


def tls_proxy():
    """Forwards TLS connections to the API. Returns the URL, the fingerprint and the file of the certificate."""
    extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
    files = ["-keyout", "tls.key", "-out", "tls.pem"]
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", *extensions, *files)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("tls.pem", "tls.key")
    listener, api = socket.create_server(("127.0.0.1", 0)), urlsplit(os.environ["ACP_URL"])

    def forward(plain):
        with contextlib.suppress(OSError), context.wrap_socket(plain, server_side=True) as client:
            with socket.create_connection((api.hostname, api.port)) as server:
                other = {client: server, server: client}
                while data := (ready := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                    other[ready].sendall(data)

    def accept():
        while True:
            threading.Thread(target=forward, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    certificate = Path("tls.pem").resolve()
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate.read_text())).hexdigest()
    return f"https://localhost:{listener.getsockname()[1]}", fingerprint, str(certificate)
