"""A node of a site, in a mount namespace in which the site is at /srv, and with the clock of the site."""

import json
import os
import shutil
import socket
import subprocess
import time
from pathlib import Path

SITE = Path("/srv")
BIN = SITE / "bin"
# The address of n1 and n2 ends with their number. The subnet exists only between their network namespaces.
SUBNET = "10.99.0"
# The same programs as in tests/e2e/releases/site.rs.
CLOCK_USERS = """acpctl acp-agent acp-api acp-auth acp-backup acp-backup-worker acp-cluster acp-dns acp-hub acp-hypervisor acp-ingress
acp-monitor acp-network acp-orchestrator acp-pipeline acp-storage acp-storage-worker acp-telemetry acp-webapi""".split()
LAUNCHER = """#!/bin/sh
export LD_PRELOAD=/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1 FAKETIME={offset:+d} FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1
exec "${{0%/*}}/real/${{0##*/}}" "$@"
"""


def run(*words, **options):
    """Runs a program, and returns its output."""
    result = subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=240, **options)
    if result.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, words))}: status {result.returncode}: {result.stdout}{result.stderr}")
    return result.stdout


def wait_for(what, check, limit_s=90):
    """Repeats a check until it returns something, and returns that."""
    deadline, error = time.monotonic() + limit_s, None
    while time.monotonic() < deadline:
        try:
            if result := check():
                return result
        except (RuntimeError, OSError) as failure:
            error = failure
        time.sleep(0.25)
    raise RuntimeError(f"timed out waiting for {what}: {error}")


def install(programs, site, offset_s):
    """Installs programs into a site. Those that use the wall clock get it with this offset."""
    real = site / "bin/real"
    real.mkdir(parents=True)
    for name in ["acp", "acp-shim", "acpctl", "acp-backup-worker", "docker-compose"]:
        if (programs / name).exists():
            shutil.copy(programs / name, real)
    run(real / "acp", "link")
    for program in real.iterdir():
        target = real.parent / program.name
        if program.name in CLOCK_USERS:
            target.write_text(LAUNCHER.format(offset=offset_s))
            target.chmod(0o755)
        else:
            os.link(program, target)


def enter(site):
    """Shows a directory as /srv to this process. libfaketime leaves files in /dev/shm, so that is private too."""
    run("mount", "--bind", site, SITE)
    run("mount", "-t", "tmpfs", "tmpfs", "/dev/shm")
    os.chdir(SITE)


class Node:
    def __init__(self, name, directory, xtask):
        self.name, self.dir, self.xtask = name, directory, xtask
        self.address = f"{SUBNET}.{name[1:]}"
        self.environment = {"PATH": f"{BIN}:/usr/sbin:/usr/bin:/sbin:/bin", "ACP_RUN_DIR": str(directory / "run")}

    def start(self):
        run(*self.up_command())

    def resume(self):
        """Starts a stored node. `xtask up` would wait in vain for a node without problems, because the other one is off."""
        with subprocess.Popen(self.up_command(), stdout=subprocess.DEVNULL) as up:
            try:
                wait_for("the guard", self.guard)
                self.inside("ip", "address", "add", f"{self.address}/32", "dev", "lo")
                wait_for("the default pool", lambda: self.status("pool", "default"))
            finally:
                up.terminate()

    def up_command(self):
        up = [self.xtask, "up", "--no-demo", "--dir", self.dir, "--bin-dir", BIN]
        return ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.name, *up]

    def stop(self):
        run(self.xtask, "down", "--dir", self.dir)

    def guard(self):
        """Returns the ID of a process in the node's network namespace."""
        return json.loads((self.dir / "node.json").read_text())["guard"]["pid"]

    def inside(self, *words, **options):
        """Runs a program in the node's network namespace."""
        return run("nsenter", "--net", "--target", self.guard(), *words, **options)

    def acpctl(self, line, *words, **options):
        print(f"{self.name}: acpctl {line}", flush=True)
        return run(BIN / "acpctl", "--yes", *line.split(), *words, env=self.environment, **options)

    def json(self, line):
        return json.loads(run(BIN / "acpctl", "--yes", "-o", "json", *line.split(), env=self.environment))

    def fail(self, point, action, line):
        """Starts a job that meets a failpoint, and returns its ID."""
        points = self.dir / "run/failpoints"
        points.mkdir(exist_ok=True)
        points.chmod(0o777)
        (points / point).write_text(action)
        (points / point).chmod(0o666)
        job = self.json(f"{line} --no-wait")["job"]
        wait_for(point, (points / f"{point}.fired").exists)
        return job

    def call(self, method, **parameters):
        """Calls a Varlink method such as `cluster.Get`."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(60)
            connection.connect(str(self.dir / "run" / f"{method.split('.')[0]}.sock"))
            connection.sendall(json.dumps({"method": f"acp.{method}", "parameters": parameters}).encode() + b"\0")
            data = b""
            while not data.endswith(b"\0"):
                if not (part := connection.recv(1 << 16)):
                    raise RuntimeError(f"{method}: no reply")
                data += part
        reply = json.loads(data[:-1])
        if "error" in reply:
            raise RuntimeError(f"{method} {parameters.get('kind', '')} {parameters.get('name', '')}: {reply}")
        return reply["parameters"]

    def objects(self, kind=None):
        return self.call("cluster.List", **({"kind": kind} if kind else {}))["objects"]

    def get(self, kind, name):
        return next((one for one in self.objects(kind) if one["name"] == name), None)

    def status(self, kind, name):
        slots = (self.get(kind, name) or {}).get("slots", [])
        return next((slot["data"] for slot in slots if slot["facet"] == "status" and slot["reporter"].endswith(self.name)), {})

    def declare(self, kind, name, spec):
        """Creates an object, or changes the given fields of an existing one."""
        if existing := self.get(kind, name):
            self.call("cluster.Update", kind=kind, uid=existing["uid"], patch=spec)
        else:
            self.call("cluster.Create", kind=kind, name=name, spec=spec)
