"""Specs that both formats share. Values differ from the defaults. All servers are closed ports of the node's own loopback address."""

MIB = 1 << 20
# 1 January 2100
FAR_MS = 4_102_444_800_000
SERVER = "127.0.0.1:9"
SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f anna@example.org"
CLOUD_INIT = {"keys": [SSH_KEY], "password": "$6$salt$" + "x" * 86, "user_data": "#cloud-config\npackages: [vim]\n"}
FILE = {"path": "/etc/site.conf", "content": "from the spec\n", "mode": "640", "owner": "1000:1000"}
PROGRAM = {"command": "/probe serve", "arguments": "first 'second word'", "user": "1000:1000", "workdir": "/home",
           "env": {"GREETING": "hello wörld", "TOKEN": "a=b"}, "files": {"site": FILE}, "hostname": "application",
           "hosts": {"peer": "10.77.0.200"}, "sysctls": {"net.core.somaxconn": "512"}, "stop_signal": "SIGINT", "restart": "always"}
NIC = {"network": "default", "mac": "52:54:00:12:34:56", "address": "10.77.0.50", "address6": "fd00:77::50", "firewall": "web",
       "trusted": True, "default_route": True, "forwards": {"ssh": "2222:22", "dns": "5353:53/udp"}, "model": "e1000e"}
LIMITS = {"cpus": 2, "cpu_max_percent": 150, "cpu_reserve_percent": 20, "priority": "high", "memory_bytes": 512 * MIB, "start_order": 10}
HARDWARE = {"os": "windows", "firmware": "uefi", "secure_boot": False, "tpm": False, "hugepages": True, "numa_nodes": 2, "nic_queues": 2,
            "cpu_model": "x86-64-v2", "cpu_features": ["pdpe1gb"], "clock": "local", "time_zone": "Europe/Oslo", "watchdog": True}
VAULT = {"cpu_model": "x86-64-v2", "firmware": "uefi", "secure_boot": True, "tpm": True}
PIPELINE = {"nodes": ["n1"], "run": "echo 1", "every_s": 604_800, "changed_only": True, "on": False, "restart": "on_failure",
            "restarts_max": 4, "environment": {"PASSWORD": "of the pipeline"}, "memory_bytes": 64 * MIB, "cpu_percent": 50,
            "started_ms": 1_700_000_000_000}
RULE = {"for_s": 300, "severity": "error", "text": "the system is busy", "remedy": "acpctl top"}
ELEMENT = {"type": "switch", "model": "Example 48", "serial": "S-1", "url": f"https://{SERVER}/", "support_until": "2099-03-31",
           "source": "switch@n1"}
# A window that is not paused would update and reboot the host.
WINDOW = {"at": "02:00", "for_s": 7200, "days": ["sat", "sun"], "nodes": ["n1"], "paused": True}
SCHEDULE = {"every_s": 31_536_000, "at": "02:30", "keep": "last=3,daily=7"}


def infrastructure(port):
    """Returns objects that systems use."""
    return [
        ("firewall", "office", {}),
        ("firewall", "web", {"nodes": ["n1", "n2"], "rules": {
            "http": {"protocol": "tcp", "port": port, "peer": "office"},
            "mail": {"direction": "out", "action": "drop", "protocol": "udp", "peer": "192.168.1.0/24"}}}),
        ("network", "default", {"address": "10.77.0.1/24", "address6": "fd00:77::1/64"}),
        ("network", "overlay", {"nodes": ["n1"], "address": "10.78.0.1/24", "vni": 77, "encrypt": False, "dhcp": False, "nat": False,
                                "mtu": 1400, "firewall": "office"}),
        ("pool", "default", {}),
        ("pool", "bulk", {"nodes": ["n1"], "source": "/srv/unused", "at": {"n1": {"source": "/srv/bulk"}}, "reserve_bytes": 64 * MIB,
                          "provision_max_percent": 300}),
        ("pool", "nas", {"source": "/srv/nas", "shared": True}),
        ("zone", "default", {}),
        ("zone", "shop", {"nodes": ["n1"], "domain": "shop.example.org", "public": True, "records": {"www": {"to": "10.77.0.50"}}}),
        ("share", "docs", {"nodes": ["n1"], "pool": "default"}),
        ("share", "mail", {"nodes": ["n1"], "pool": "bulk", "size_bytes": 64 * MIB}),
        ("mapping", "dongle", {"devices": {"n2": ["usb-0529:0001-A17"]}, "remote": True}),
        ("mapping", "reader", {"devices": {"n2": ["usb-0529:0002-B18"]}}),
        ("repository", "local", {"location": "/srv/backups", "nodes": ["n1"]}),
    ]


def access(chain, key):
    """Returns objects with logins and certificates."""
    directory = f"https://{SERVER}/directory"
    return [
        ("registry", "work", {"host": SERVER, "user": "ci", "password": "of the registry", "insecure": True, "ca": chain}),
        ("issuer", "own", {"url": directory, "ca": chain, "key": key}),
        ("certificate", "shop.example.org", {"host": "shop.example.org", "issued_by": directory, "chain": chain, "key": key,
                                             "renew_ms": FAR_MS, "expires_ms": FAR_MS + 1}),
        ("ingress", "shop", {"nodes": ["n2"], "host": "shop.example.org", "path": "/cart", "systems": ["app"], "port": 8080,
                             "tls": "acme", "issuer": "own"}),
        ("provider", "local", {"second_factor": "optional", "offline_grace_s": 7200}),
        ("provider", "corp", {"issuer": f"https://{SERVER}/realms/main", "client_id": "acp", "client_secret": "of the provider",
                              "groups_claim": "roles", "scopes": ["openid", "email"], "recheck_s": 600, "grace_s": 86_400}),
        ("user", "eve", {"provider": "corp", "login": "eve@example.org", "may": "read", "disabled": True}),
        ("user", "anna", {"display": "Anna Example", "may": "admin"}),
        ("user", "tom", {"groups": ["staff"]}),
        ("grant", "staff", {"users": ["eve"], "groups": ["staff", "corp:operators"], "may": "operate", "until_ms": FAR_MS}),
    ]


def lan():
    """Returns networks on physical links, which only the node that is off has."""
    return [
        ("network", "lan", {"nodes": ["n2"], "uplink": "eth1+eth2", "bond": "lacp", "at": {"n2": {"uplink": "eth3+eth4"}}}),
        ("network", "voice", {"nodes": ["n2"], "trunk": "lan", "vlan": 40}),
    ]


def alarm(version, now_ms):
    """Returns an alarm that has ended, so that no monitor changes it."""
    return {"by": version, "rule": "reason", "object": "bulk", "at": "n1", "severity": "error", "text": "it was full",
            "remedy": "acpctl pool show bulk", "since_ms": now_ms - 60_000, "ended_ms": now_ms, "count": 2, "acknowledged": "anna"}
