"""A client that openapi-python-client generates creates, changes and deletes each kind of object."""

import functools
import http.server
import importlib
import json
import os
import re
import sys
import threading
import typing
from pathlib import Path
from urllib.request import urlopen

from node import acpctl, key, run

URL, TOOLS = os.environ["ACP_URL"], Path(sys.executable).parent
# A new kind needs a row here, unless the empty spec is valid.
SPECS = {
    "network": {"address": "10.97.9.1/24"},
    "system": {"disks": {"root": {"image": "demo"}}, "nics": {"default": {}}},
    "firewall": {"rules": {"web": {"protocol": "tcp", "port": "80"}}},
    "pipeline": {"inputs": ["order"], "to": "https://example.org/a", "environment": {"TOKEN": "a"}},
    "zone": {"domain": "example.org", "records": {"www": {"to": "10.0.0.9"}}},
    "ingress": {"host": "example.org", "systems": ["behind"]},
    "provider": {"issuer": "https://127.0.0.1:1", "client_id": "acp", "client_secret": "a"},
    "registry": {"host": "registry.example.org", "user": "a", "password": "b"},
    "grant": {"groups": ["none"], "may": "read"},
    "primary": {"node": "n1"},
    "rule": {"object_kind": "system", "condition": "state=paused"},
    "repository": {"location": "/var/missing/generated"},
    "template_list": {"url": "https://example.org/a"},
    "schedule": {"systems": "none-*"},
    "element": {"type": "ups"},
    "window": {"at": "02:00", "tasks": ["balance"], "paused": True},
}

with urlopen(f"{URL}/v1/openapi.json") as response:
    Path("openapi.json").write_bytes(response.read())
# The hooks only format the code.
Path("config.yml").write_text("post_hooks: []\n")
options = "--path openapi.json --config config.yml --meta none --output-path acp_client"
run(TOOLS / "openapi-python-client", "generate", *options.split())
sys.path.insert(0, os.getcwd())
paths = json.loads(Path("openapi.json").read_text())["paths"]


def call(client, operation, *name, body=None, **query):
    """Calls an operation such as `systems.get_system` with a typed body. Returns the typed response as JSON."""
    function = importlib.import_module(f"acp_client.api.{operation}").sync_detailed
    if body is not None:
        declared = typing.get_type_hints(function)["body"]
        model = next(one for one in (declared, *typing.get_args(declared)) if hasattr(one, "from_dict"))
        query["body"] = model.from_dict(body)
    response = function(*name, client=client, **query)
    assert response.status_code < 300, f"{operation}: {response.content}"
    return response.parsed and response.parsed.to_dict()


def import_image(client):
    image = Path(os.environ["TEST_IMAGE"])
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=image.parent)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}/{image.name}"
    call(client, "images.import_image", body={"name": "generated", "url": url, "allow_local": True})


def whole_life(client, kind, plural):
    # Nothing waits for nodes, which cannot apply an ingress without nginx, or a repository without its directory.
    spec = SPECS.get(kind, {})
    if kind == "image":
        import_image(client)
    else:
        new = {"name": "generated", "spec": spec}
        assert "changes" in call(client, f"{plural}.create_{kind}", body=new, plan=True)
        call(client, f"{plural}.create_{kind}", body=new, wait=kind == "system")
    read = call(client, f"{plural}.get_{kind}", "generated")
    write = functools.partial(call, client, f"{plural}.replace_{kind}", read["uid"], wait=False)
    assert write(body=read["spec"])["version"] == read["version"], f"writing back has changed {read}"
    patch = {"notes": {"description": "changed"}}
    assert call(client, f"{plural}.patch_{kind}", read["uid"], body=patch, wait=False)["spec"]["notes"] == patch["notes"]
    assert write(body=read["spec"], plan=True)["changes"][0]["changes"] == [{"path": "description", "old": "changed"}]
    assert write(body=read["spec"])["spec"] == read["spec"]
    call(client, f"{plural}.delete_{kind}", read["uid"])
    assert "generated" not in [one["name"] for one in call(client, f"{plural}.list_{plural}")["items"]]


replaced = {path: item["put"] for path, item in paths.items() if "put" in item and "{node}" not in path}
# Only the ingress service creates certificates, and a mapping needs hardware.
replaced = {path: one for path, one in replaced.items() if not path.startswith(("/v1/certificates/", "/v1/mappings/"))}
assert len(replaced) >= 14, list(replaced)
acpctl("system create behind")
with key("generated", "admin") as key_file:
    client = importlib.import_module("acp_client").AuthenticatedClient(URL, Path(key_file).read_text().strip())
    for path, operation in replaced.items():
        kind = "_".join(re.findall("[A-Z][a-z]*", operation["operationId"])).lower()
        whole_life(client, kind, path.split("/")[2].replace("-", "_"))
acpctl("system delete --purge behind")
