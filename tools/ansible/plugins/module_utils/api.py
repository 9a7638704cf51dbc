"""Client of ACP's REST API. Each request has its own connection, and none is repeated."""

import hashlib
import http.client
import ipaddress
import json
import os
import ssl
from urllib.parse import quote, urlencode, urlsplit

# Options of all plugins. The environment variable of each is ACP_ and its name in capitals.
OPTIONS = {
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
    """Returns alternative settings. One in the options wins over the others in the environment."""
    given = [options.get(name) for name in names]
    return given if any(given) else [os.environ.get(f"ACP_{name.upper()}") for name in names]


def path_of(kind, *parts):
    """Returns the path of the objects of a kind, or of something below it."""
    plural = kind[:-1] + "ies" if kind.endswith("y") else kind + ("es" if kind.endswith("s") else "s")
    return "/".join(quote(part, safe="") for part in (plural, *parts))


class Api:
    """The API of one node."""

    def __init__(self, options):
        self.url = urlsplit(settings(options, "url")[0] or "")
        self.fingerprint, self.ca_file = settings(options, "fingerprint", "ca_file")
        if not self.url.hostname:
            raise ApiError("url is missing: set it or ACP_URL to an address like https://n1:9943")
        if self.url.scheme != "https" and not is_loopback(self.url.hostname):
            raise ApiError("url: use https, because the key must not be sent unencrypted to another host")
        if self.url.scheme == "https" and not (self.fingerprint or self.ca_file):
            raise ApiError("set fingerprint, which `acpctl web` prints on the node, or ca_file")
        key, key_file = settings(options, "key", "key_file")
        if not (key or key_file):
            raise ApiError("set key_file or key; to get a key: acpctl key create ansible --scope write")
        try:
            if not key:
                with open(key_file, encoding="utf-8") as file:
                    key = file.read()
        except OSError as error:
            raise ApiError(f"cannot read {key_file}: {error.strerror}") from error
        self.key = key.strip()
        # Otherwise the error of the HTTP client would contain the key.
        if not (self.key.isascii() and self.key.isprintable()):
            raise ApiError("the key must be one line of text")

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
            else:
                context.load_verify_locations(self.ca_file)
            connection = http.client.HTTPSConnection(*address, timeout=CONNECT_MAX_S, context=context)
        connection.connect()
        if self.url.scheme == "https" and self.fingerprint:
            found = hashlib.sha256(connection.sock.getpeercert(binary_form=True)).hexdigest()
            if found != self.fingerprint.replace(":", "").replace(" ", "").lower():
                connection.close()
                raise ApiError(
                    f"the certificate has the fingerprint {found}, not {self.fingerprint}; "
                    "`acpctl web` on the node prints the right one"
                )
        connection.sock.settimeout(REQUEST_MAX_S + MARGIN_S)
        return connection

    def send(self, method, path, body=None, **query):
        """Sends a request to a path below /v1, and returns the body of the response."""
        headers = {"Authorization": f"Bearer {self.key}", "Content-Type": "application/json"}
        target = f"/v1/{path}?{urlencode(dict(query, timeout_ms=REQUEST_MAX_S * 1000))}"
        try:
            connection = self.connect()
            try:
                connection.request(method, target, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                status, text = response.status, response.read()
            finally:
                connection.close()
        except (OSError, http.client.HTTPException) as error:
            raise ApiError(f"cannot reach {self.url.netloc}: {error}") from error
        try:
            answer = json.loads(text or "{}")
            if status == 202:
                raise ApiError(f"the operation is still running; follow it: acpctl job watch {answer['job']}")
            if status >= 300:
                raise ApiError(answer["detail"], answer["code"])
        except (ValueError, KeyError) as error:
            raise ApiError(f"{self.url.netloc} answered {status}, but not as ACP's API: check url") from error
        return answer

    def find(self, kind, name):
        """Returns an object, or None if a quorum confirms that it does not exist."""
        try:
            return self.send("GET", f"objects/{quote(kind, safe='')}/{quote(name, safe='')}", consistent="true")
        except ApiError as error:
            if error.code == "NotFound":
                return None
            raise
