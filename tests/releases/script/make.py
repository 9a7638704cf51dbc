"""Makes a site with the programs of a release, and records what these programs show of it."""

import base64
import hashlib
import hmac
import importlib
import json
import os
import shutil
import time
from pathlib import Path

import inputs
import schema
import specs
from node import BIN, SITE, Node, run, wait_for

# 1 June 2025. A site of the past proves on every day that the tests do not depend on the date.
START_S = 1_748_736_000
PASSWORD = "correct horse battery"
URL = "https://127.0.0.1:9943"
FILES, INPUTS = SITE / "files", SITE / "inputs"
NOTES = {"description": "stored by a release", "tags": {"prod": "", "rack": "12"}}


class Site:
    def __init__(self, number, xtask, offset_s):
        self.format, self.offset_s = importlib.import_module(f"format{number}"), offset_s
        self.n1, self.n2 = (Node(name, SITE / name, xtask) for name in ["n1", "n2"])
        self.facts = {"password": PASSWORD}

    def now_s(self):
        return time.time() + self.offset_s

    def declare(self, objects):
        for kind, name, spec in objects:
            self.n1.declare(kind, name, spec)

    def make(self, target):
        try:
            for step in [self.form_cluster, self.add_storage, self.run_machines, self.run_containers, self.add_others, self.sign_in,
                         self.replicate, self.upgrade, self.lose_node, self.describe]:
                step()
            self.record(target)
        finally:
            self.n2.stop()
            self.n1.stop()
        self.facts["stopped_s"] = int(self.now_s())
        write_json(target / "facts.json", self.facts)
        content = [f"{node}/{part}" for node in ["n1", "n2"] for part in ["state", "etc"]] + ["bulk", "nas", "films", "backups", "files"]
        options = "--create --sparse --numeric-owner --xattrs --xattrs-include=* --sort=name"
        run("tar", *options.split(), "--use-compress-program=xz -6", "--file", target / "site.tar.xz", *content)

    def form_cluster(self):
        n1, n2 = self.n1, self.n2
        for directory in [FILES, INPUTS, SITE / "films"]:
            directory.mkdir()
        shutil.copy(Path(__file__).with_name("host"), BIN)
        inputs.usb_devices()
        n1.start()
        n2.start()
        n1.inside("ip", "link", "add", "eth0", "type", "veth", "peer", "eth0", "netns", n2.guard())
        for node in [n1, n2]:
            node.inside("ip", "address", "add", f"{node.address}/24", "dev", "eth0")
            node.inside("ip", "link", "set", "eth0", "up")
        n1.acpctl(f"cluster init site --address {n1.address}")
        n2.acpctl(f"node join {n1.address} --token-file -", input=n1.acpctl("node token create"))
        self.declare([("node", "n1", {"notes": {"tags": {"site": "a"}}}), ("node", "n2", {"notes": {"tags": {"site": "b"}}})])

    def add_storage(self):
        for name, service in [("bulk", "storage"), ("nas", "storage"), ("backups", "backup")]:
            (SITE / name).mkdir()
            owner = (self.n1.dir / "state" / service).stat()
            os.chown(SITE / name, owner.st_uid, owner.st_gid)
        wait_for("the devices of n2", lambda: sum(one["name"].count("usb-") for one in self.n2.objects("device")) == 2)
        self.declare(specs.infrastructure(self.format.PORT))
        # A container cannot mount its own /sys while a part of the host's is covered.
        run("umount", "--lazy", "/sys/bus")
        for kind, name in [("pool", "default"), ("pool", "bulk"), ("pool", "nas"), ("repository", "local")]:
            wait_for(f"{kind} {name}", lambda: self.n1.status(kind, name).get("state") == "ready")
        images = {"base": inputs.disk(INPUTS / "base.qcow2", "i"), "installer": inputs.iso(INPUTS / "installer.iso"),
                  "efi": inputs.uefi_disk(INPUTS / "efi.raw"),
                  "probe": inputs.container_image(INPUTS / "probe.tar", 1), "probe-2": inputs.container_image(INPUTS / "probe-2.tar", 2)}
        for name, path in images.items():
            self.n1.acpctl(f"image import {name} {path}")
        self.declare(self.format.systems())

    def volume(self, node, pool, name):
        return Path(node.status("pool", pool)["path"]) / "volumes" / name

    def firmware(self):
        """Returns the digests of the UEFI variables and of the TPM of `vault`."""
        files = {part: self.volume(self.n1, "default", f"vault-root.{part}") for part in ["secure-boot", "tpm"]}
        return {part: hashlib.sha256(path.read_bytes()).hexdigest() for part, path in files.items()}

    def run_machines(self):
        """Gives the disks of `vault` the letter s in its snapshot, b in its backup, and n now. Each has its own firmware state."""
        n1, self.facts["firmware"] = self.n1, {}
        for state, command in [("snapshot", f"{self.format.SNAPSHOT} vault first"), ("backup", "backup create local/vault"), ("now", None)]:
            boots = self.boots()
            n1.acpctl("system start vault")
            wait_for("the firmware to try the disks", lambda: self.boots() > boots)
            n1.acpctl(f"{self.format.POWER_OFF} vault")
            for pool, name in [("default", "vault-root.qcow2"), ("bulk", "vault-data.qcow2")]:
                inputs.overwrite(self.volume(n1, pool, name), state[0])
            self.facts["firmware"][state] = self.firmware()
            if command:
                n1.acpctl(command)
        n1.acpctl("system start rover")
        n1.acpctl(f"{self.format.POWER_OFF} rover")
        n1.acpctl("image publish golden --from vault@first")

    def boots(self):
        logs = (self.n1.dir / "state/vmm").glob("*/console.log*")
        return sum(log.read_bytes().count(b"BdsDxe: failed to load Boot0001") for log in logs)

    def write(self, system, path, text):
        self.n1.acpctl(f"system exec {system} -- /probe write {path}", text)

    def run_containers(self):
        """Writes `snapshot`, `backup` and `now` to files in and outside the volumes, as for the disks of `vault`."""
        n1 = self.n1
        for system in ["app", "db"]:
            n1.acpctl(f"system start {system}")
            wait_for(system, lambda: n1.acpctl(f"system exec {system} -- /probe read /home/kept"))
            n1.acpctl(f"system exec {system} -- /probe remove /home/deleted")
            for state, command in [("snapshot", f"{self.format.SNAPSHOT} {system} first"), ("backup", f"backup create local/{system}"), ("now", None)]:
                for path in ["/data/note", "/home/note", "/home/changed"]:
                    self.write(system, path, state)
                if command:
                    n1.acpctl(command)
        (INPUTS / "note").write_text("in the share")
        n1.acpctl(f"system copy {INPUTS}/note app:/docs/note")
        n1.acpctl(f"{self.format.SHUTDOWN} db")

    def add_others(self):
        n1 = self.n1
        self.declare(specs.access(*inputs.certificate(INPUTS, "shop.example.org")))
        self.declare(self.format.others())
        version = wait_for("a primary monitor", lambda: n1.get("primary", "monitor"))["version"]
        n1.declare("alarm", "ended", self.format.alarm(version, int(self.now_s() * 1000)))
        (INPUTS / "applied.yaml").write_text("kind: firewall\nname: applied\nspec: {}\n")
        n1.acpctl(f"apply -f {INPUTS}/applied.yaml --manifest infra")
        self.declare([("firewall", "draft", {}), ("firewall", "gone", {})])
        n1.acpctl("firewall rename draft renamed")
        n1.acpctl("firewall delete gone")
        self.format.add_features(n1, FILES)

    def post(self, path, **body):
        headers = ["-H", f"Origin: {URL}", "-H", "Content-Type: application/json"]
        reply = self.n1.inside("curl", "-sSk", "--noproxy", "*", "--fail-with-body", *headers, "--data", json.dumps(body), URL + path)
        return json.loads(reply or "{}")

    def sign_in(self):
        """Gives anna a password, a context and a key, and tom a password with a second factor."""
        n1 = self.n1
        for user in ["anna", "tom"]:
            self.post("/session/setup", link=n1.json(f"user reset {user}")["link"].split("#setup=")[1], password=PASSWORD)
        offer = self.post("/session", user="tom", password=PASSWORD, enrol=True)
        digest = hmac.digest(base64.b32decode(offer["secret"]), int(self.now_s() // 30).to_bytes(8, "big"), "sha1")
        code = (int.from_bytes(digest[digest[-1] % 16 :][:4], "big") & 0x7FFF_FFFF) % 1_000_000
        reply = self.post("/session", user="tom", password=PASSWORD, ticket=offer["ticket"], code=f"{code:06}")
        self.facts["recovery_code"] = reply["recovery_codes"][0]
        self.facts["fingerprint"] = fingerprint = n1.call("webapi.GetEndpoint")["fingerprint"]
        laptop = ["env", "-i", f"HOME={FILES}/home", BIN / "acpctl"]
        n1.inside(*laptop, "login", URL, "--fingerprint", fingerprint, "--password", "anna", input=PASSWORD + "\n")
        keys = {"annas": n1.inside(*laptop, "key", "create", "annas", "--scope", "write"),
                "reader": n1.acpctl("key create reader --scope read --lifetime 720h"),
                "revoked": n1.acpctl("key create revoked --scope admin")}
        n1.acpctl("key revoke revoked")
        for name, secret in keys.items():
            (FILES / f"{name}.key").touch(0o600)
            (FILES / f"{name}.key").write_text(secret)

    def replicate(self):
        """Gives n1 a replica of `far`, whose disk has the letter r."""
        self.n2.acpctl("system start far")
        self.n2.acpctl(f"{self.format.POWER_OFF} far")
        inputs.overwrite(self.volume(self.n2, "default", "far-root.qcow2"), "r")
        self.n1.declare("schedule", "replicas", {**specs.SCHEDULE, **self.format.REPLICATION, "systems": "far", "replicate": ["n1"]})
        wait_for("the transfer", lambda: self.n2.acpctl("replica sync n1/far"))

    def upgrade(self):
        """Upgrades the hosts, which the script `host` only pretends, and rolls that back."""
        for command in ["start --to 0.1.1 --host --reboot needed --move-all --stop --watch 1s", self.format.ROLLBACK]:
            self.n1.acpctl(f"upgrade {command}")

    def lose_node(self):
        """Leaves n2 drained and off, amid two moves of disks. Nothing acts on its objects then, so they can have fields that need hardware."""
        for system in ["moved", "moving"]:
            self.n1.declare("system", system, {**self.format.ON_N2, "memory_bytes": 64 * specs.MIB, "disks": {"root": {"size_bytes": specs.MIB}}})
            self.n2.acpctl(f"system start {system}")
            self.n2.acpctl(f"{self.format.POWER_OFF} {system}")
        self.n2.fail("hypervisor.move-disk.deleted", "errors 1", "system move-disk moved root nas")
        self.n1.acpctl("node drain n2 --stop --no-wait")
        wait_for("the drain", lambda: "maintenance" in self.n1.get("node", "n2")["spec"])
        self.n2.fail("hypervisor.move-disk.declared", "stop 1", "system move-disk moving root nas")
        self.n2.inside("ip", "link", "set", "eth0", "down")
        self.n2.stop()
        self.declare(self.format.of_absent_node())

    def describe(self):
        """Gives one object of each kind notes. Only ACP changes upgrades and proposals."""
        self.openapi = json.loads(self.n1.inside("curl", "-sSf", "--noproxy", "*", "http://127.0.0.1:9933/v1/openapi.json"))
        self.openapi["components"]["schemas"].update(self.format.MISSING_SCHEMAS)
        self.kinds = schema.declared_kinds(self.openapi)
        for kind in self.kinds:
            if kind not in ["upgrade", "proposal"]:
                name = {"alarm": "ended", "system": "office"}.get(kind) or self.n1.objects(kind)[0]["name"]
                self.n1.declare(kind, name, {"notes": NOTES})

    def record(self, target):
        n1 = self.n1
        n1.acpctl(f"cluster backup {FILES}/cluster.backup")
        self.facts["keys"] = sorted(key["name"] for key in n1.json("key list"))
        objects = [one for kind in self.kinds for one in n1.objects(kind)]
        write_json(target / "objects.json", [{key: one[key] for key in ["kind", "name", "uid", "spec", "runtime"] if key in one} for one in objects])
        for kind in ["volume", "snapshot", "backup", "replica"]:
            self.facts[f"{kind}s"] = sorted(one["name"] for one in n1.objects(kind) if n1.status(kind, one["name"]))
        (target / "fields.tsv").write_text("\n".join(schema.fields(self.openapi, self.kinds)) + "\n")
        if job := self.format.interrupt_job(n1):
            self.facts["job"] = job


def write_json(path, value):
    path.write_text(json.dumps(value, indent=1, sort_keys=True, ensure_ascii=False) + "\n")
