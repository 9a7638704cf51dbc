"""Calls every method and every REST operation with a key of the project shop, and puts foreign names and IDs into each text.

Usage, on a node: sweep.py KEY_FILE FOREIGN_FILE. The second file has pairs of a hidden name and one that does not exist.
Prints each answer that differs within a pair, or that contains a marker. Requests are derived from the descriptions of the API.
"""
import http.client
import json
import os
import pathlib
import re
import socket
import subprocess
import sys
import tomllib
import urllib.parse

ROOT = pathlib.Path(__file__).resolve().parents[3]
KEY = pathlib.Path(sys.argv[1]).read_text().strip()
PAIRS = [line.split() for line in pathlib.Path(sys.argv[2]).read_text().splitlines()]
LIMIT_S = 20
NO_ID = "01900000-0000-7000-8000-000000000000"
# Values that lead a call as far as possible, by the name of their field.
OWN = {
    "kind": "system", "pool": "default", "target_pool": "default", "repository": "nas", "node": "n1", "volume": "spare.shop",
    "to": "new.shop", "target": "new.shop", "as": "new.shop", "snapshot": "first", "disk": "root", "id": NO_ID, "upload": NO_ID,
    "job": NO_ID, "host": "www.shop.test", "path": "/", "data": "", "sha256": "0" * 64, "url": "docker://127.0.0.1:1/none",
}
connections = {}
counts = {"calls": 0, "allowed": 0, "findings": 0}


def report(finding):
    counts["findings"] += 1
    print(finding, flush=True)


def read_interfaces():
    """Returns the parameters of all methods as JSON schemas."""
    text = re.sub(r"#.*", "", subprocess.check_output([ROOT / "target/debug/xtask", "varlink"], text=True))
    methods = {}
    for interface, body in re.findall(r"^interface (\S+)(.*?)^```", text, re.M | re.S):
        types = {}
        for word, name, rest in re.findall(r"^(method|type) (\w+) ?(.*?)(?=^(?:method|type|error) |\Z)", body, re.M | re.S):
            schema = read_type(re.findall(r"\[string\]|\[\]|\w+|\S", rest)[::-1], types)
            (types if word == "type" else methods)[name if word == "type" else f"{interface}.{name}"] = schema
    return methods


def read_type(words, types):
    word = words.pop()
    if word == "?":
        return {**read_type(words, types), "optional": True}
    if word in ("[]", "[string]"):
        inner = read_type(words, types)
        return {"type": "array", "items": inner} if word == "[]" else {"type": "object", "additionalProperties": inner}
    if word != "(":
        return {"type": {"int": "integer", "float": "number", "bool": "boolean"}.get(word, word), "types": types}
    fields, choices = {}, []
    while (name := words.pop()) != ")":
        if words[-1] == ":" and words.pop():
            fields[name] = read_type(words, types)
        elif name != ",":
            choices.append(name)
    required = [name for name, field in fields.items() if "optional" not in field]
    return {"enum": choices} if choices else {"type": "object", "properties": fields, "required": required}


def resolve(schema):
    while True:
        choices = [one for one in schema.get("oneOf", []) if one.get("type") != "null"] or schema.get("allOf")
        if "$ref" in schema:
            _hash, _components, group, name = schema["$ref"].split("/")
            schema = DOCUMENT["components"][group][name]
        elif choices:
            schema = choices[0]
        elif isinstance(schema.get("type"), list):
            return {**schema, "type": schema["type"][0]}
        elif schema.get("type") in schema.get("types", {}):
            schema = schema["types"][schema["type"]]
        else:
            return schema


def sample(schema, field, path=None, text=None):
    """Returns a value with only its required parts, and with `text` at `path`."""
    schema = resolve(schema)
    kind = schema.get("type")
    if path == []:
        return text
    if "enum" in schema:
        return "system" if "system" in schema["enum"] else schema["enum"][0]
    if kind == "array":
        return [sample(schema["items"], field, path[1:], text)] if path else []
    if kind == "object" and "properties" in schema:
        names = set(schema.get("required", [])) | set(path[:1] if path else [])
        inner = lambda name: path[1:] if path and path[0] == name else None
        return {name: sample(schema["properties"][name], name, inner(name), text) for name in names}
    if kind == "object" and path:
        inner = schema["additionalProperties"]
        return {text: sample(inner, field)} if path == ["{key}"] else {"a": sample(inner, field, path[1:], text)}
    if kind == "string":
        return OWN.get(field, NO_ID if schema.get("format") == "uuid" else "own.shop")
    return {"integer": 1 << 20 if field.endswith("bytes") else 1, "number": 1, "boolean": False}.get(kind, {})


def texts(schema, depth=0):
    """Yields the paths of all texts in a value."""
    schema = resolve(schema)
    parts = dict(schema.get("properties", {}))
    if schema.get("type") == "string" and "enum" not in schema:
        yield []
    if isinstance(schema.get("additionalProperties"), dict):
        yield ["{key}"]
        parts["*"] = schema["additionalProperties"]
    if "items" in schema:
        parts["*"] = schema["items"]
    for name, part in parts.items() if depth < 6 else []:
        yield from ([name] + rest for rest in texts(part, depth + 1))


def exchange(stream, method, parameters, is_stream=False):
    stream.sendall(json.dumps({"method": method, "parameters": parameters, "more": is_stream}).encode() + b"\0")
    answer = b""
    while b"\0" not in answer and (more := stream.recv(1 << 20)):
        answer += more
    return answer.split(b"\0")[0].decode()


def call(target, method, parameters, is_stream=False):
    """Returns whether a call has succeeded, and the first answer. Only a refusal leaves the connection usable."""
    stream, answer = connections.pop(str(target), None), ""
    if not stream:
        stream = socket.socket(socket.AF_UNIX)
        stream.connect(os.environ["ACP_RUN_DIR"] + "/agent.sock")
        answer = exchange(stream, "acp.agent.Open", {**target, "key": KEY, "needs_handle": True})
    if '"error"' not in answer:
        stream.settimeout(1 if is_stream else LIMIT_S)
        try:
            answer = exchange(stream, method, parameters, is_stream)
        except TimeoutError:
            answer = "{}"
        except ConnectionError:
            answer = ""
        if not answer:
            return call(target, method, parameters, is_stream)
        if "error" in json.loads(answer):
            connections[str(target)] = stream
    return call(target, method, parameters, True) if "ExpectedMore" in answer else ("error" not in json.loads(answer), answer)


def request(verb, url, body):
    connection = http.client.HTTPConnection("127.0.0.1", 9933, timeout=LIMIT_S)
    kind = "application/merge-patch+json" if verb == "patch" else "application/json"
    connection.request(verb.upper(), url, body and json.dumps(body), {"Authorization": f"Bearer {KEY}", "Content-Type": kind})
    response = connection.getresponse()
    is_stream = "event-stream" in response.getheader("Content-Type", "") or "ndjson" in response.getheader("Content-Type", "")
    return response.status < 400, (response.read1() if is_stream else response.read()).decode(errors="replace")


def restore():
    """Creates the objects of the project again, which the calls change and delete."""
    for name in ("own.shop", "new.shop"):
        for method, more in (("StopSystem", {}), ("DeleteSystem", {"purge": True})):
            call({"service": "hypervisor"}, f"acp.hypervisor.{method}", {"name": name, **more})
    request("post", "/v1/systems", {"name": "own.shop", "spec": {"memory_bytes": 64 << 20, "disks": {"root": {"size_bytes": 1 << 20}}}})


def try_all(title, scope, schema, send, is_cheap):
    """Sends the plain request, and then each pair in each text."""
    def answer(path=None, text=None):
        is_allowed, body = send(sample(schema, "", path, text))
        counts["calls"] += 1
        counts["allowed"] += is_allowed
        for part in sorted({text, *re.split("[/@]", text)} - {"default", "nas"}, key=len, reverse=True) if text else []:
            body = body.replace(part, "NAME").replace(part.split(".")[0], "NAME")
        if re.search("mark-", body, re.I):
            report(f"{title} with {path}={text} shows a marker: {body[:600]}")
        return is_allowed or re.sub(r"[0-9a-f-]{32,}|p[0-9a-f]{5}\.|[0-9]+", "", body)

    plain = answer()
    if scope in ("admin", "internal"):
        return plain is True and report(f"{title} is allowed")
    was_allowed = plain is True
    # If the call is refused for the project's own object, only the required fields can make a difference.
    is_refused = not was_allowed and re.search("PermissionDenied|permission_denied", plain)
    for path in texts(schema):
        if is_refused and (len(path) > 1 or path[0] not in schema["required"]):
            continue
        # IDs are unique in the cluster, so a caller who chooses one learns whether it is taken.
        is_new_id = path[-1] == "identity" or path[-2:] == ["objects", "{key}"]
        for hidden, absent in [pair for pair in PAIRS if not is_new_id or len(pair[0]) != 36]:
            # An allowed call can change the answer to the next one.
            for _round in range(3):
                pair = answer(path, absent), answer(path, hidden)
                was_allowed |= True in pair
                if pair[0] == pair[1]:
                    break
            else:
                report(f"{title} with {path}={hidden}:\n  {pair[1]}\n  instead of\n  {pair[0]}")
    if was_allowed and not is_cheap:
        restore()


def sweep_methods():
    access, methods = tomllib.loads((ROOT / "tests/contract/access.toml").read_text()), read_interfaces()
    for interface, rules in access.items():
        for name, rule in rules.items() if interface.startswith("acp.") else []:
            method, service = f"{interface}.{name}", interface.split(".")[1]
            targets = [{"service": one} for one in (["hypervisor", "storage", "orchestrator"] if service in ("jobs", "daemon") else [service])]
            for target in [{"service": "vmm", "instance": name} for pair in PAIRS for name in pair if len(name) == 36] if service == "vmm" else targets:
                if service == "vmm" and call(target, method, sample(methods[method], ""))[0]:
                    report(f"{method} reaches the guest {target['instance']}")
                elif service != "vmm" and name != "EndSession":
                    try_all(method, rule["scope"], methods[method], lambda value: call(target, method, value), rule["scope"] == "read")


def sweep_operations():
    for template, operations in DOCUMENT["paths"].items():
        for verb, operation in operations.items():
            if re.match("/v1/nodes/{node}(/.*)", template) and template.replace("/nodes/{node}", "") in DOCUMENT["paths"]:
                continue
            parameters = [resolve(one) for one in operation.get("parameters", [])]
            given = {one["name"]: one for one in parameters if one["in"] != "header"}
            fields = {name: one["schema"] for name, one in given.items()}
            bodies = list(operation.get("requestBody", {}).get("content", {}).values())
            fields.update({"body": body["schema"] for body in bodies[:1] if "schema" in body})
            required = [name for name in fields if name == "body" or given[name].get("required")]

            def send(value):
                url = re.sub("{(.*?)}", lambda field: urllib.parse.quote(str(value.pop(field[1])), safe=""), template)
                body = value.pop("body", None)
                # A plan has all the checks of a spec, and creates nothing that the next call would meet.
                query = {**value, **({"plan": "true"} if "plan" in given else {})}
                return request(verb, f"{url}?{urllib.parse.urlencode(query, doseq=True)}", body)

            schema = {"type": "object", "properties": fields, "required": required}
            try_all(f"{verb} {template}", operation.get("x-scope"), schema, send, verb == "get" or "plan" in given)


DOCUMENT = json.loads((ROOT / "services/webapi/ui/openapi.json").read_text())
restore()
sweep_methods()
sweep_operations()
print(counts)
sys.exit(counts["findings"] > 0 or not counts["allowed"])
