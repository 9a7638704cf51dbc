"""Client of ACP's REST API. Each request has its own connection, to the first node that accepts it. None is repeated."""

import hashlib
import http.client
import ipaddress
import json
import os
import shutil
import ssl
import subprocess
from urllib.parse import quote, urlencode, urlsplit

# Options of all plugins. The environment variable of each is ACP_ and its name in capitals.
OPTIONS = {
    "context": {"type": "str"},
    "url": {"type": "str"},
    "key": {"type": "str", "no_log": True},
    "key_file": {"type": "path", "no_log": False},
    "fingerprint": {"type": "str"},
    "ca_file": {"type": "path"},
}
# Maximum time to open a connection.
CONNECT_MAX_S = 10
# Time that the cluster gets for a request. A start may have to copy an image first.
REQUEST_MAX_S = 300
# Additional time for the response.
MARGIN_S = 20


class ApiError(Exception):
    """A request has failed. The code is the cluster's, or None."""

    def __init__(self, message, code=None):
        super().__init__(message)
        self.code = code


def is_loopback(host):
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def settings(options, *names):
    """Returns two alternative settings. The one in the options wins over the other in the environment."""
    given = [options.get(name) for name in names]
    if all(given):
        raise ApiError(f"set either {' or '.join(names)}")
    return given if any(given) else [os.environ.get(f"ACP_{name.upper()}") for name in names]


def path_of(kind, *parts):
    """Returns the path of the objects of a kind, or of something below it."""
    plural = kind[:-1] + "ies" if kind.endswith("y") else kind + ("es" if kind.endswith("s") else "s")
    return "/".join(quote(part, safe="") for part in (plural, *parts))


def failure_of(errors):
    """Returns the message of a failure that `acpctl -o json` has written to standard error, or None."""
    try:
        failure = json.loads(errors.splitlines()[-1])
        return failure["message"] if "responsible" in failure else None
    except (IndexError, KeyError, TypeError, ValueError):
        return None


def read_key(key, key_file):
    try:
        if key_file and not key:
            with open(key_file, encoding="utf-8") as file:
                return file.read()
    except OSError as error:
        raise ApiError(f"cannot read {key_file}: {error.strerror}") from error
    return key


class Server:
    """A node. Without a fingerprint or a file with authorities, this machine must trust its certificate."""

    def __init__(self, url, fingerprint, ca_file=None):
        self.url, self.fingerprint, self.ca_file = urlsplit(url), fingerprint, ca_file
        if not self.url.hostname:
            raise ApiError("url: write it like https://n1:9943")
        if self.url.scheme != "https" and not is_loopback(self.url.hostname):
            raise ApiError("url: use https, because the key must not be sent unencrypted to another host")

    def connect(self):
        """Opens a connection, and verifies the certificate before anything is sent."""
        address = (self.url.hostname, self.url.port)
        if self.url.scheme != "https":
            connection = http.client.HTTPConnection(*address, timeout=CONNECT_MAX_S)
        else:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            if self.fingerprint:
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
            elif self.ca_file:
                context.load_verify_locations(self.ca_file)
            else:
                context.load_default_certs()
            connection = http.client.HTTPSConnection(*address, timeout=CONNECT_MAX_S, context=context)
        try:
            connection.connect()
        except ssl.SSLCertVerificationError as error:
            raise OSError(f"{error.verify_message}; set fingerprint, which `acpctl web` prints on the node, or ca_file") from error
        if self.url.scheme == "https" and self.fingerprint:
            found = hashlib.sha256(connection.sock.getpeercert(binary_form=True)).hexdigest()
            if found != self.fingerprint.replace(":", "").replace(" ", "").lower():
                connection.close()
                raise OSError(
                    f"the certificate has the fingerprint {found}, not {self.fingerprint}; "
                    "`acpctl web` on the node prints the right one"
                )
        connection.sock.settimeout(REQUEST_MAX_S + MARGIN_S)
        return connection


class Api:
    """The API of a cluster. `acpctl` is the command line that reaches it with the same credentials, or None."""

    def __init__(self, options):
        (context, url), (key, key_file) = settings(options, "context", "url"), settings(options, "key", "key_file")
        program, secret = shutil.which("acpctl"), read_key(key, key_file)
        # The environment must not win over the options.
        command = ["env", "-u", "ACP_CONTEXT", "-u", "ACP_URL", "-u", "ACP_FINGERPRINT", "-u", "ACP_KEY_FILE"]
        command += [f"ACP_KEY_FILE={os.path.abspath(key_file)}"] if key_file and not key else []
        if url and not context:
            variables = self.use_url(url, *settings(options, "fingerprint", "ca_file"))
            if not secret:
                raise ApiError("url needs key_file or key; to get a key: acpctl key create ansible --scope write")
        elif options.get("fingerprint") or options.get("ca_file"):
            raise ApiError("fingerprint and ca_file need url, because a context knows its certificates")
        elif not program:
            raise ApiError("put acpctl into PATH to use its context, or set url and key_file")
        else:
            found = self.use_context([*command, program, *(["--context", context] if context else [])])
            variables, secret = {"ACP_CONTEXT": found["context"]}, secret or found["secret"]
        command += [f"{name}={value}" for name, value in variables.items() if value]
        # With a project, acpctl does not ask the cluster for that of the caller.
        self.acpctl = [*command, program, "--project=default"] if program and not key else None
        self.key = secret.strip()
        # Otherwise the error of the HTTP client would contain the key.
        if not (self.key.isascii() and self.key.isprintable()):
            raise ApiError("the key must be one line of text")

    def use_url(self, url, fingerprint, ca_file):
        """Returns the environment variables with which acpctl reaches the same node."""
        self.servers = [Server(url, fingerprint, ca_file)]
        if not url.startswith("https"):
            return {"ACP_CONTEXT": "local"}
        return {"ACP_URL": url, "ACP_FINGERPRINT": fingerprint, "SSL_CERT_FILE": ca_file and os.path.abspath(ca_file)}

    def use_context(self, acpctl):
        done = subprocess.run([*acpctl, "-o", "json", "context", "credentials"], capture_output=True, text=True, check=False)
        if done.returncode:
            raise ApiError(f"{failure_of(done.stderr) or done.stderr.strip()}; to work without a context, set url and key_file")
        found = json.loads(done.stdout)
        self.servers = [Server(f"https://{server['address']}", server["fingerprint"]) for server in found["servers"]]
        return found

    def connect(self):
        """Connects to the first node that answers, which then comes first."""
        errors = []
        for _attempt in range(len(self.servers)):
            try:
                return self.servers[0].connect()
            except OSError as error:
                errors.append(f"cannot reach {self.servers[0].url.netloc}: {error}")
                self.servers.append(self.servers.pop(0))
        raise ApiError("; ".join(errors))

    def send(self, method, path, body=None, **query):
        """Sends a request to a path below /v1, and returns the body of the response."""
        headers = {"Authorization": f"Bearer {self.key}", "Content-Type": "application/json"}
        target = f"/v1/{path}?{urlencode(dict(query, timeout_ms=REQUEST_MAX_S * 1000))}"
        connection = self.connect()
        node = self.servers[0].url.netloc
        try:
            connection.request(method, target, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            status, text = response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            raise ApiError(f"{node} has not answered: {error}") from error
        finally:
            connection.close()
        try:
            answer = json.loads(text or "{}")
            if status == 202:
                raise ApiError(f"the operation is still running; follow it: acpctl job watch {answer['job']}")
            if status >= 300:
                raise ApiError(answer["detail"], answer["code"])
        except (ValueError, KeyError) as error:
            raise ApiError(f"{node} answered {status}, but not as ACP's API: check url") from error
        return answer

    def find(self, kind, name):
        """Returns an object, or None if a quorum confirms that it does not exist."""
        try:
            return self.send("GET", f"objects/{quote(kind, safe='')}/{quote(name, safe='')}", consistent="true")
        except ApiError as error:
            if error.code != "NotFound":
                raise
        # The cluster gives the same answer for an object that the caller may not see.
        rights = self.send("GET", "whoami").get("rights")
        if rights is not None and not rights.get("cluster") and not {"default", name.rpartition(".")[2]} & set(rights.get("projects", {})):
            raise ApiError("you have no scope in the project of this name; write it in full, like web.shop", "PermissionDenied")
        return None
