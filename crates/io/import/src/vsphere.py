"""One session with ESXi or vCenter. Reads a request from each line of standard input, and prints a reply; both are JSON."""

import base64
import hashlib
import http.client
import json
import os
import select
import shlex
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse

# Limits for a silent server, a shutdown, and a description.
SILENCE_S, SHUTDOWN_S, FILE_BYTES = 120, 600, 16 << 20
# The server ends a session that is idle for 30 minutes.
KEEP_ALIVE_S = 300


class PinnedContext(ssl.SSLContext):
    """Accepts only the certificate with the given fingerprint."""

    fingerprint = ""

    def wrap_socket(self, *arguments, **options):
        stream = super().wrap_socket(*arguments, **options)
        found = hashlib.sha256(stream.getpeercert(True)).digest().hex(":").upper()
        if found.replace(":", "") != self.fingerprint.replace(":", "").upper():
            raise ValueError(f"its certificate is not known; compare it with the one on its console, then add --fingerprint {found}")
        return stream


def wait(is_done, limit_s, problem):
    deadline = time.monotonic() + limit_s
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(problem)
        time.sleep(0.1)


class Session:
    def __init__(self):
        self.servers, self.stopped = [], None

    def connect(self):
        return self.tls.wrap_socket(socket.create_connection(self.address, SILENCE_S), server_hostname=self.address[0])

    def login(self, host, user, password, fingerprint, directory):
        from pyVim.connect import SmartConnect
        from pyVmomi import vim

        url, pinned = urllib.parse.urlsplit("//" + host), PinnedContext(ssl.PROTOCOL_TLS_CLIENT)
        pinned.check_hostname, pinned.verify_mode, pinned.fingerprint = False, ssl.CERT_NONE, fingerprint or ""
        self.address, self.directory = (url.hostname, url.port or 443), directory
        self.tls = pinned if fingerprint else ssl.create_default_context()
        socket.setdefaulttimeout(SILENCE_S)
        try:
            self.connect().close()
        except ssl.SSLCertVerificationError:
            self.tls = pinned
            self.connect()
        self.server = SmartConnect(host=self.address[0], port=self.address[1], user=user, pwd=password, sslContext=self.tls)
        self.cookie, content = self.server._stub.cookie.split(";")[0], self.server.content
        with open(f"{directory}/cookie", "w") as file:
            file.write(self.cookie)
        for work in (self.keep_alive, self.tunnel().serve_forever):
            threading.Thread(target=work, daemon=True).start()

        def find(root, kind):
            return content.viewManager.CreateContainerView(root, [kind], True).view

        places = find(content.rootFolder, vim.Datacenter)
        self.machines = [(one, place) for place in places for one in find(place.vmFolder, vim.VirtualMachine) if one.config]
        return [self.describe(one) for one, _ in self.machines]

    def describe(self, one):
        is_vsan = any(store.summary.type.lower().startswith(("vsan", "vvol")) for store in one.datastore)
        name = urllib.parse.unquote(one.name)
        return {"name": name, "state": one.runtime.powerState, "file": one.config.files.vmPathName, "is_vsan": is_vsan}

    def keep_alive(self):
        while not time.sleep(KEEP_ALIVE_S):
            try:
                self.server.CurrentTime()
            except OSError:
                pass

    def tunnel(self):
        """nbdkit cannot check a fingerprint, so it reaches the server through this socket."""

        def relay(client, *_):
            with self.connect() as server:
                server.settimeout(None)
                while True:
                    

                    for source in [server] if server.pending() else select.select([client, server], [], [])[0]:
                        try:
                            data = source.recv(1 << 20)
                            (client if source is server else server).sendall(data)
                        except OSError:
                            return
                        if not data:
                            return

        tunnel = socketserver.ThreadingUnixStreamServer(f"{self.directory}/tunnel", relay)
        tunnel.daemon_threads, tunnel.handle_error = True, lambda *_: None
        return tunnel

    def url(self, machine, path):
        one, place = self.machines[machine]
        store, description = one.config.files.vmPathName[1:].split("] ", 1)
        if path.startswith("/vmfs/volumes/"):
            root = next((found for found in one.datastore if f"/{path.split('/')[3]}/" in f"{found.summary.url}/{found.name}/"), None)
            if root is None:
                raise FileNotFoundError(f"{path} is in no datastore of the machine")
            store, path = root.name, path.split("/", 4)[4]
        else:
            path = os.path.join(os.path.dirname(description), path)
        names = []
        while place.parent:
            names, place = [place.name, *names], place.parent
        query = urllib.parse.urlencode({"dcPath": "/".join(names), "dsName": store}, quote_via=urllib.parse.quote)
        return f"/folder/{urllib.parse.quote(path)}?{query}"

    def read(self, machine, path):
        connection = http.client.HTTPSConnection(*self.address, context=self.tls)
        connection.request("GET", self.url(machine, path), headers={"Cookie": self.cookie})
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"{path}: the server responds with {response.status} {response.reason}")
        return base64.b64encode(response.read(FILE_BYTES)).decode()

    def serve(self, machine, path):
        name, directory = f"{self.directory}/{len(self.servers)}", self.directory
        command = ["nbdkit", "--readonly", "--exit-with-parent", "--unix", name, "--filter=retry", "curl", "retries=5", "retry-delay=1"]
        command += [f"url=http://{self.address[0]}{self.url(machine, path)}", f"unix-socket-path={directory}/tunnel"]
        command += [f"cookie-script=cat {shlex.quote(directory)}/cookie", f"timeout={SILENCE_S}"]
        try:
            self.servers.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        except FileNotFoundError:
            raise OSError("reading its disks requires nbdkit: apt install nbdkit") from None
        wait(lambda: os.path.exists(name), 30, "nbdkit does not start")
        return name

    def state(self, machine):
        return self.machines[machine][0].runtime.powerState

    def shut_down(self, machine):
        self.machines[machine][0].ShutdownGuest()
        self.stopped = self.machines[machine][0]
        wait(lambda: self.state(machine) == "poweredOff", SHUTDOWN_S, f"it is still running after {SHUTDOWN_S} s")

    def finish(self, is_imported):
        """Starts the machine that was shut down again, unless it is imported. Returns whether it did."""
        from pyVim.task import WaitForTask

        one, self.stopped = self.stopped, None
        if one is None or is_imported or one.runtime.powerState != "poweredOff":
            return False
        WaitForTask(one.PowerOn())
        return True


session = Session()
try:
    for line in sys.stdin:
        verb, arguments = json.loads(line)
        try:
            reply = {"Ok": getattr(session, verb)(**arguments)}
        except ImportError:
            reply = {"Err": "this requires pyvmomi: apt install python3-pyvmomi nbdkit"}
        except Exception as error:
            reply = {"Err": getattr(error, "msg", None) or str(error)}
        print(json.dumps(reply), flush=True)
finally:
    # The command was interrupted or killed.
    if session.stopped:
        session.finish(False)
    if hasattr(session, "server"):
        session.server.content.sessionManager.Logout()
