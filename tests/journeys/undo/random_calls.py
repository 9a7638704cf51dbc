"""Makes 1,000 random changes with the key `agent`, and after every tenth, one with the key `colleague`. The argument has the keys."""
import collections
import json
import pathlib
import random
import sys
import urllib.error
import urllib.request

random.seed(81)
answers = collections.Counter()


def send(key, verb, path, body=None):
    secret = pathlib.Path(sys.argv[1], f"{key}.key").read_text().strip()
    headers = {"Authorization": f"Bearer {secret}", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    try:
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:9933/v1/{path}?wait=false", data, headers, method=verb)).read()
        answers[f"{verb} done"] += 1
    except urllib.error.HTTPError as error:
        answers[error.code] += 1


NAMES = {"systems": ["vm", "db", "web", "one", "two"], "firewalls": ["wall", "one"], "networks": ["back", "one"], "schedules": ["nightly", "one"]}
SPECS = {
    "systems": lambda: random.choice([
        {"cpus": random.randint(1, 2)},
        {"memory_bytes": random.randint(64, 200) << 20},
        {"notes": {"tags": {random.choice("abc"): random.choice(["x", "y", None])}}},
        {"nics": {"back": random.choice([None, {"network": "back"}])}},
    ]),
    "firewalls": lambda: {"rules": {random.choice(["web", "ssh"]): random.choice([None, {"protocol": "tcp", "port": str(random.randint(1, 999))}])}},
    "networks": lambda: {"mtu": random.randint(1300, 1450)},
    "schedules": lambda: {"systems": "*", "at": "03:00"},
}

for number in range(1, 1001):
    kind = random.choice(["systems"] * 3 + list(NAMES))
    name, other = (f"{random.choice(NAMES[kind])}.shop" for _ in range(2))
    new = {**SPECS[kind](), **({"node": "n1"} if kind == "systems" else {})}
    send("agent", *random.choice(
        [("PATCH", f"{kind}/{name}", SPECS[kind]())] * 8
        + [("POST", kind, {"name": name, "spec": new})] * 3
        + [("POST", f"{kind}/{name}/rename", {"name": other}), ("DELETE", f"{kind}/{name}")]
    ))
    if number % 10 == 0:
        send("colleague", "PATCH", "systems/colleagues.shop", {"memory_bytes": (100 + number) << 20})
    if number % 100 == 0:
        print(f"{number} calls: {dict(answers)}", flush=True)
sys.exit(min(answers[f"{verb} done"] for verb in ("PATCH", "POST", "DELETE")) < 20)
