"""Specs and commands of format 2."""

import inputs
import specs
from specs import MIB, SERVER

PORT = "80,8000-8100"
SNAPSHOT = "snapshot create"
POWER_OFF = "system stop --force"
SHUTDOWN = "system stop"
BANDWIDTH = {"bandwidth_bytes": MIB, "bandwidth_hours": "07:00-19:00"}
ROLLBACK = "rollback"
ON_N2 = {"node": "n2", "placement": {"node_selector": "site=b"}}
REPLICATION = BANDWIDTH
MISSING_SCHEMAS = {}
COMPOSE = """name: blog
services:
  web:
    image: probe
    user: "1000"
    environment: {TITLE: "${TITLE}"}
    volumes: ["pages:/data", "./theme:/theme:ro"]
    cpu_shares: 512
volumes:
  pages: {x-acp: {size: 16MiB}}
"""


def systems():
    """Returns the systems that are started."""
    machine = {"node": "n1", "memory_bytes": 128 * MIB}
    container = {"node": "n1", "memory_bytes": 64 * MIB, "nics": {"lan": {"network": "default"}}}
    disks = {"root": {"image": "probe"}, "data": {"size_bytes": 16 * MIB, "mount": "/data"}}
    check = {"probe": "/probe read /home/kept", "interval_s": 20, "timeout_s": 15, "failures": 5, "grace_s": 90, "start_interval_s": 1}
    return [
        ("system", "vault", {**machine, "vm": {**specs.VAULT, "hardware": 0}, "nics": {"lan": {"network": "default"}},
                             "disks": {"root": {"image": "base"}, "data": {"size_bytes": MIB, "pool": "bulk"}}}),
        ("system", "rover", {**machine, "floating": True, "vm": {"hotplug": True}, "disks": {"root": {"size_bytes": MIB, "pool": "nas"}}}),
        ("system", "far", {**machine, **ON_N2, "disks": {"root": {"image": "base"}}}),
        ("system", "app", {**container, "disks": disks, "autostart": True, "stop_timeout_s": 7,
                           "nics": {"lan": {"network": "default", "aliases": ["shop"]}}, "shares": {"docs": {"mount": "/docs"}},
                           "container": {**specs.PROGRAM, "health_check": check, "init": True}}),
        ("system", "db", {**container, "container": specs.PROGRAM, "disks": {**disks, "own": {"size_bytes": 16 * MIB, "mount": "/"}}}),
    ]


def idle_systems():
    disk = {"size_bytes": MIB, "bus": "scsi", "reserve": True, "backup": False, "cache": "writeback", "iops": 500, "rate_bytes": 8 * MIB,
            "ssd": True}
    mount = {"no_copy": True, "read_only": True, "subpath": "manuals"}
    container = {
        "read_only": True, "burst_memory": True, "burst_cpus": True, "layered_disks": True, "init": False, "cap_add": ["NET_ADMIN"],
        "cap_drop": ["NET_RAW"], "depends_on": {"app": {"condition": "healthy", "optional": True}}, "dns": ["10.77.0.53"],
        "dns_search": ["example.org"], "group_add": ["44"], "host_files": {"/etc/localtime": "/etc/localtime"}, "log_size_bytes": MIB,
        "no_new_privileges": True, "pids_limit": 100, "restart_unhealthy": True, "health_check": {"probe": "tcp:80"},
        "restarts_max": 3, "revision": "second",
        "shm_size_bytes": 8 * MIB, "stdin_open": True, "tty": True, "ulimits": {"nofile": "1024:4096"},
        "tmpfs": {"tmp": {"mount": "/tmp", "size_bytes": 8 * MIB, "uid": 1000, "gid": 1000, "mode": "750", "no_exec": True}}}
    image = {"root": {"image": "probe"}}
    return [
        ("system", "office", {
            "node": "n1", **specs.LIMITS, "cpu_set": "0", "identity": "0f0e0d0c-0b0a-4908-8706-050403020100",
            "vm": {**specs.HARDWARE, "cd": ["installer"], "boot": ["cd", "disk.root"], "pause_max_ms": 500,
                   "cloud_init": {**specs.CLOUD_INIT, "network_config": "version: 2\n"}},
            "placement": {"anti_affinity": "desks", "affinity": "floor", "node_selector": "site=a", "balance": False},
            "nics": {"lan": {**specs.NIC, "connected": False, "rate": "100Mbit", "management": True}},
            "shares": {"mail": {"read_only": True}}, "devices": {"key": {"mapping": "dongle"}},
            "disks": {"root": disk, "copy": {"snapshot": "vault-root@first"}, "extra": {"size_bytes": MIB, "pool": "bulk"}}}),
        ("mapping", "null", {"paths": {"n1": "/dev/full"}}),
        ("system", "spare", {"node": "n1", "disks": image, "container": container, "devices": {"full": {"mapping": "null", "path": "/dev/sink"}},
                             "shares": {"docs": {"mount": "/docs", **mount, "also": {"again": {"mount": "/again", **mount}}}}}),
        ("system", "sidecar", {"node": "n1", "disks": image, "container": {"network_of": "app", "read_only": True}}),
        ("system", "guest", {"node": "n1", "disks": {**image, "own": {"size_bytes": 16 * MIB, "mount": "/"}},
                             "container": {"system_container": True, "root_keys": [specs.SSH_KEY]}}),
    ]


def others():
    """Returns the objects that only have to be kept."""
    template = {"cpus": 1, "memory_bytes": 128 * MIB, "firmware": "bios", "cpu_model": "x86-64-v2", "login": "debian", "size_bytes": MIB}
    return [
        ("node", "n1", {"migration_address": "10.99.0.1", "migration_rate_bytes": 64 * MIB, "overcommit_percent": 150}),
        ("image", "base", {"template": template}),
        ("network", "default", {"reachable": True}),
        ("share", "films", {"nodes": ["n1"], "path": "/srv/films", "read_only": True}),
        *idle_systems(),
        ("system", "keeper", {"node": "n1", "container": {"read_only": True},
                              "disks": {"root": {"image": "probe"}, "data": {"size_bytes": 16 * MIB, "mount": "/data"}}}),
        ("share", "uploads", {"nodes": ["n1"], "volume": "keeper-data"}),
        ("pipeline", "meter", {**specs.PIPELINE, "output_type": "reading", "start": "manual"}),
        ("pipeline", "board", {"inputs": ["reading"], "to": "dashboard", "stale_after_s": 120,
                               "fields": {"power": {"unit": "W", "max": 500}}}),
        ("pipeline", "chat", {"inputs": ["alarm"], "filter": "severity=error", "to": f"smtp://{SERVER}/ops@example.org", "as": "text",
                              "sender": "acp@example.org", "heartbeat_s": 600, "on": False}),
        ("mute", "night", {"filter": "at=n2 severity=warning", "until_ms": specs.FAR_MS, "note": "n2 is being repaired"}),
        ("rule", "busy", {**specs.RULE, "object_kind": "system", "condition": "cpu>=990"}),
        ("element", "switch", {**specs.ELEMENT, "location": "rack 2", "dependent_nodes": ["n1"]}),
        ("window", "weekend", {**specs.WINDOW, "tasks": ["updates", "reboots", "balance"], "time_zone": "Europe/Oslo"}),
        ("project", "team", {"cpus": 8, "disk_bytes": 1024 * MIB, "memory_bytes": 2048 * MIB, "systems": 5, "ports": ["8200-8299"],
                             "hosts": ["*.team.example.org"], "subnets": ["10.80.0.0/20"], "uses": ["pool/bulk"]}),
        ("schedule", "backups", {**specs.SCHEDULE, "systems": "rover", "backup": "local", "test_every_s": 86_400}),
        ("schedule", "snapshots.team", {**specs.SCHEDULE, "systems": "tag=snapshot", "project": "team", "time_zone": "Europe/Oslo"}),
        ("user", "robot", {"service": True, "may": "write"}),
        ("grant", "members", {"users": ["robot"], "may": "write", "projects": ["team"]}),
        ("grant", "support", {"users": ["eve"], "may": "exec", "systems": ["db"]}),
        ("template-list", "apps", {"url": f"https://{SERVER}/templates.json"}),
    ]


def of_absent_node():
    """Returns objects of n2, which are declared after it has stopped."""
    remote = {"nodes": ["n2"], "login": "acp:of the server"}
    return [
        *specs.lan(),
        ("network", "lan", {"subnet": "192.168.1.0/24", "gateway": "192.168.1.1", "subnet6": "2001:db8::/64", "gateway6": "2001:db8::1",
                            "range": "192.168.1.50-192.168.1.99", "dns": ["192.168.1.1"], "search": ["example.org"],
                            "shared_address": "192.168.1.10"}),
        ("pool", "san", {"nodes": ["n2"], "driver": "lvm", "source": "wwn-0x6001405a00000000000000000000abcd"}),
        ("repository", "vault", {**remote, **BANDWIDTH, "location": f"rest:https://{SERVER}/acp", "append_only": True,
                                 "adopt": ["01020304-0506-4708-890a-0b0c0d0e0f10"]}),
        ("repository", "bucket", {**remote, "location": f"s3:https://{SERVER}/bucket/acp", "immutable_s": 30 * 86_400}),
        ("repository", "archive", {"nodes": ["n2"], "location": "/srv/archive", "key": "key of the archive, long enough", "read_only": True}),
        ("system", "restoring", {**ON_N2, "disks": {"root": {"size_bytes": MIB, "restoring": "vault"}}}),
    ]


def alarm(version, now_ms):
    return {**specs.alarm(version, now_ms), "object_kind": "pool", "notified": ["chat"], "notified_resolved": ["chat"]}


def add_features(node, files):
    """Adds a directory, a stack, a proposal, runtime state, the recycle bin, exports and a kit."""
    ca = node.get("issuer", "own")["spec"]["ca"]
    node.declare("provider", "directory", {"ldap": f"ldaps://{SERVER}", "base": "dc=example,dc=org", "bind_user": "acp@example.org",
                                           "bind_password": "of the directory", "ca": ca})
    blog = files.parent / "blog"
    (blog / "theme").mkdir(parents=True)
    (blog / "theme/style.css").write_text("of the theme")
    (blog / "compose.yaml").write_text(COMPOSE)
    (blog / ".env").write_text("TITLE=Notes\n")
    node.acpctl("stack up --copy --accept", cwd=blog)
    node.acpctl("system exec blog-web -- /probe write /data/note", "in the stack")
    node.acpctl("stack stop blog")

    key = files / "proposer.key"
    key.touch(0o600)
    key.write_text(node.acpctl("key create proposer --scope write --mode propose"))
    try:
        node.acpctl(f"--key-file {key} set rover --memory 192MiB")
    except RuntimeError as error:
        if "status 9" not in str(error):
            raise

    node.acpctl("set office --disk extra,size=2MiB")
    node.acpctl("snapshot create rover first")
    node.acpctl("snapshot restore rover first")
    node.declare("system", "updated", {"node": "n1", "memory_bytes": 64 * MIB, "container": {"init": True},
                                       "disks": {"root": {"image": "probe"}, "own": {"size_bytes": 16 * MIB, "mount": "/"}}})
    node.acpctl("system update updated --image probe-2")
    node.acpctl("stop updated")
    node.acpctl("start updated --hold")
    node.declare("image", "probe-2", {"template": {"system_container": True}})

    node.acpctl("clone vault old --snapshot first")
    node.acpctl("delete old")
    for volume in ["kept", "scrap"]:
        node.acpctl(f"volume upload {inputs.disk(files.parent / 'inputs/volume.qcow2', 'v')} default/{volume}")
    node.acpctl("volume delete default/scrap")
    node.acpctl("protect volume/default/kept")
    node.acpctl("protect office")
    for system in ["vault", "db"]:
        node.acpctl(f"export {system} {files}/{system}.tar")
    # A run of a schedule also stores the configuration of the cluster, which the kit decrypts.
    node.acpctl("schedule run backups")
    (files / "local.kit").write_text(node.acpctl("repository kit local"))


def interrupt_job(node):
    """Starts a clone, whose second step fails until the node stops."""
    return node.fail("jobs.step.ran", "errors 2", "clone vault halfway")
