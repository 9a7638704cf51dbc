"""Specs and commands of format 1."""

import specs
from specs import MIB, SERVER

PORT = 80
SNAPSHOT = "system snapshot"
POWER_OFF = "system stop"
SHUTDOWN = "system shutdown"
ROLLBACK = "back"
ON_N2 = {"node": "n2", "only": "site=b"}
REPLICATION = {}
# The OpenAPI document of this release lacks the spec of a node. These are the fields of `NodeSpec` and `Maintenance` in its source.
MISSING_SCHEMAS = {"NodeSpec": {"properties": {
    "notes": {"$ref": "#/components/schemas/Notes"}, "maintenance_failure": {}, "ended_turn": {},
    "maintenance": {"properties": {name: {} for name in "by action step since_ms move_all stop force stays_drained boot stopped moved turn".split()}},
}}}


def systems():
    """Returns the systems that are started."""
    machine = {"node": "n1", "memory_bytes": 128 * MIB}
    container = {"node": "n1", "memory_bytes": 64 * MIB, **specs.PROGRAM, "nics": {"lan": {"network": "default"}}}
    disks = {"root": {"image": "probe"}, "data": {"size_bytes": 16 * MIB, "mount": "/data"}}
    check = {"check": "/probe read /home/kept", "check_every_s": 20, "check_timeout_s": 15, "check_failures": 5, "check_grace_s": 90}
    return [
        ("system", "vault", {**machine, **specs.VAULT, "nics": {"lan": {"network": "default"}},
                             "disks": {"root": {"image": "base"}, "data": {"size_bytes": MIB, "pool": "bulk"}}}),
        ("system", "rover", {**machine, "floating": True, "hotplug": True, "disks": {"root": {"size_bytes": MIB, "pool": "nas"}}}),
        ("system", "far", {**machine, **ON_N2, "disks": {"root": {"image": "base"}}}),
        ("system", "app", {**container, **check, "disks": disks, "autostart": True, "stop_s": 7, "init": True,
                           "nics": {"lan": {"network": "default", "aliases": ["shop"]}}, "shares": {"docs": {"mount": "/docs"}},
                           "tmpfs": {"tmp": {"mount": "/tmp", "size_bytes": 8 * MIB}}}),
        ("system", "db", {**container, "check": check["check"], "disks": {**disks, "own": {"size_bytes": 16 * MIB, "mount": "/"}}}),
    ]


def others():
    """Returns the objects that only have to be kept."""
    return [
        ("image", "base", {"template": {"cpus": 1, "memory_bytes": 128 * MIB, "firmware": "bios", "cpu_model": "x86-64-v2"}}),
        ("system", "office", {
            "node": "n1", **specs.LIMITS, **specs.HARDWARE, "cd": "installer", "boot_from_cd": True, "cloud": specs.CLOUD_INIT,
            "apart": "desks", "together": "floor", "only": "site=a", "balance": False, "nics": {"lan": specs.NIC},
            "shares": {"mail": {"read_only": True}}, "devices": {"key": {"mapping": "dongle"}},
            "disks": {"root": {"size_bytes": MIB, "bus": "sata", "reserve": True}, "copy": {"snapshot": "vault-root@first"}}}),
        ("system", "spare", {"node": "n1", "disks": {"root": {"image": "probe-2"}}, "previous_image": "probe", "read_only": True,
                             "burst_memory": True, "burst_cpus": True, "layered_disks": True, "hold": True, "init": False}),
        ("pipeline", "meter", {**specs.PIPELINE, "gives": "reading", "start": "by_hand"}),
        ("pipeline", "board", {"takes": ["reading"], "to": "dashboard", "silent_s": 120, "fields": {"power": {"unit": "W", "max": 500}}}),
        ("pipeline", "chat", {"takes": ["alarm"], "only": "severity=error", "to": f"https://{SERVER}/hook", "as": "text",
                              "alive_s": 600, "on": False}),
        ("mute", "night", {"only": "at=n2 severity=warning", "until_ms": specs.FAR_MS, "note": "n2 is being repaired"}),
        ("rule", "busy", {**specs.RULE, "of": "system", "when": "cpu>=990"}),
        ("element", "switch", {**specs.ELEMENT, "place": "rack 2", "serves": ["n1"]}),
        ("window", "weekend", {**specs.WINDOW, "does": ["updates", "reboots", "balance"]}),
        ("schedule", "backups", {**specs.SCHEDULE, "systems": "tag=backup", "backup": "local"}),
        ("schedule", "snapshots", {**specs.SCHEDULE, "systems": "tag=snapshot"}),
    ]


def of_absent_node():
    """Returns objects of n2, which are declared after it has stopped."""
    return [
        *specs.lan(),
        ("repository", "vault", {"location": f"rest:https://{SERVER}/acp", "login": "acp:of the server", "nodes": ["n2"],
                                 "append_only": True}),
        ("system", "restoring", {**ON_N2, "disks": {"root": {"size_bytes": MIB, "restoring": "vault"}}}),
    ]


def alarm(version, now_ms):
    return {**specs.alarm(version, now_ms), "of": "pool", "told": ["chat"], "told_end": ["chat"]}


def add_features(node, files):
    """Adds nothing: later formats have more features."""


def interrupt_job(node):
    """Does nothing: no job of this format continues after a restart."""
