"""Calls Ceph's libraries for rbd.rs. The tool `rbd` would connect again for each image.

Arguments: POOL, NAMESPACE, and the ID of the node. Each line of the input is the name of a function and its arguments,
in JSON. The answer is {"Ok": result} or {"Err": sentence}.

The cookie of a lock is "NODE MODE KERNEL_CLIENT LIBRARY_CLIENT". All locks are shared in Ceph's terms, because those of Ceph
cannot be converted. A node adds its lock, and removes it again if it then finds one that conflicts.
"""
import base64
import concurrent.futures
import json
import struct
import sys
import time

import rados
import rbd

POOL, NAMESPACE, NODE = sys.argv[1:]
SOURCE = f"{POOL}/{NAMESPACE}".rstrip("/")
POOL_IMAGE = "acp.pool"
# Time for which a client stays fenced: five years. After Ceph's default of an hour, a frozen host could write again.
BLOCKLIST_S = 157_680_000.0
# Time that the holder of a lock has to answer when a system fails over.
ANSWER_MS = 3_000
# Time for which its connection must have been missing in all other cases.
ABSENT_S = 60
SETTINGS = {"client_mount_timeout": "20", "rados_mon_op_timeout": "20", "rados_osd_op_timeout": "20", "rbd_cache": "false",
            "rbd_blocklist_on_break_lock": "false", "log_to_stderr": "false", "err_to_stderr": "false", "log_file": ""}
absent_since = {}


class Refusal(Exception):
    pass


def monitor(prefix, **arguments):
    status, output, error = client.mon_command(json.dumps({"prefix": prefix, "format": "json", **arguments}), b"")
    if status == -13:
        raise Refusal("client.acp may not fence lost nodes: give it mon 'profile rbd' with `ceph auth caps`")
    if status != 0:
        raise Refusal(f"ceph {prefix} has failed: {error}")
    return output


def fence(address, seconds=BLOCKLIST_S):
    monitor("osd blocklist", blocklistop="add", addr=address, expire=seconds)


def fenced():
    # Some versions print a second list, with the ranges.
    return [entry["addr"] for entry in json.JSONDecoder().raw_decode(monitor("osd blocklist ls").decode().strip())[0]]


def join(pool, may_create, size):
    # Find out before the first failover whether this node may fence. No client has an address for documentation.
    fence("192.0.2.1:0/1", 1.0)
    if NAMESPACE and not rbd.RBD().namespace_exists(images, NAMESPACE):
        raise rados.ObjectNotFound(SOURCE)
    if POOL_IMAGE not in rbd.RBD().list(images):
        if not may_create:
            raise Refusal(f"{SOURCE} no longer contains the image {POOL_IMAGE}: check that /etc/ceph names the right cluster")
        rbd.RBD().create(images, POOL_IMAGE, size, features=rbd.RBD_FEATURE_LAYERING)
    with rbd.Image(images, POOL_IMAGE) as image:
        if "pool" not in dict(image.metadata_list()):
            image.metadata_set("pool", pool)
        if image.metadata_get("pool") != pool:
            raise Refusal(f"{SOURCE} belongs to another pool; if no node uses that pool any more, take over its volumes with: "
                          f"rbd --id acp image-meta set {SOURCE}/{POOL_IMAGE} pool {pool}")


def used_bytes(image, head):
    """Estimates the length of a qcow2 file from its last block of reference counts."""
    bits, table = struct.unpack_from(">I24xQ", head, 20)
    if not head.startswith(b"QFI\xfb") or not 9 <= bits <= 21 or table + (1 << bits) > image.size():
        return image.size()
    blocks = image.read(table, 1 << bits).rstrip(b"\0")
    last = max(len(blocks) - 1, 0) // 8
    block = int.from_bytes(blocks[last * 8:].ljust(8, b"\0"), "big")
    counts = image.read(block, 1 << bits).rstrip(b"\0") if block + (1 << bits) <= image.size() else b""
    return min(((last << bits) + len(counts) + 1) // 2 << bits, image.size())


def describe(name):
    try:
        with rbd.Image(images, name, read_only=True) as image:
            metadata, size = dict(image.metadata_list()), image.size()
            head = image.read(0, min(size, 4096)) if ".qcow2:" in metadata.get("file", "") else b""
            is_top = head and "@" not in metadata["file"]
            return {"size_bytes": size, "allocated_bytes": used_bytes(image, head) if is_top else size, "metadata": metadata,
                    "head": base64.b64encode(head.rstrip(b"\0")).decode()}
    except rbd.ImageNotFound:
        return None


def list_volumes():
    names = [name for name in rbd.RBD().list(images) if name.startswith("acp.")]
    with concurrent.futures.ThreadPoolExecutor(16) as threads:
        volumes = {name: volume for name, volume in zip(names, threads.map(describe, names)) if volume}
    with rbd.Image(images, POOL_IMAGE, read_only=True) as image:
        identity, data_pool = image.id(), image.data_pool_id()
    pools = [pool["stats"] for pool in json.loads(monitor("df", detail="detail"))["pools"] if pool["id"] == data_pool]
    if not pools:
        raise Refusal(f"`ceph df` does not list the pool {POOL}: check that a manager of Ceph runs")
    stored = pools[0]["stored"]
    free = max(min(pools[0]["max_avail"], (pools[0]["quota_bytes"] or 1 << 63) - stored), 0)
    return {"identity": identity, "capacity_bytes": stored + free, "free_bytes": free, "is_thin": True, "warning": "",
            "volumes": volumes}


def create(name, size, record):
    # With the feature exclusive-lock, only one kernel could write, and a live migration needs two.
    rbd.RBD().create(images, name, size, features=rbd.RBD_FEATURE_LAYERING)
    set_metadata(name, "file", record, False)


def set_metadata(name, key, value, needs_pool_lock):
    if needs_pool_lock:
        with rbd.Image(images, POOL_IMAGE, read_only=True) as image:
            # Other nodes fence this client before they take its lock.
            if not any(cookie.endswith(f" {address}") for _client, cookie in locks(image)):
                raise Refusal("this node has lost the lock of the pool meanwhile: try again")
    with rbd.Image(images, name) as image:
        image.metadata_remove(key) if value is None else image.metadata_set(key, value)


def resize(name, size):
    with rbd.Image(images, name) as image:
        image.resize(size)


def locks(image):
    return [(owner, cookie) for owner, cookie, _address in (image.list_lockers() or {"lockers": []})["lockers"]]


def are_dead(image, conflicts, offline):
    """`offline` lists the nodes that the cluster has lost. It is None unless a system starts."""
    is_lost = all(cookie.split()[0] in (offline or []) for _owner, cookie in conflicts)
    clients = {cookie.split()[2] for _owner, cookie in conflicts} - set(fenced())
    watchers = {watcher["addr"] for watcher in image.watchers_list()}
    try:
        is_silent = not clients & watchers or is_lost and not images.notify(f"rbd_header.{image.id()}", timeout_ms=ANSWER_MS)
    except rados.TimedOut:
        is_silent = True
    key = (image.id(), *sorted(conflicts))
    # A live node removes its lock before its device, and may have done both meanwhile.
    if not is_silent or not set(conflicts) <= set(locks(image)):
        absent_since.pop(key, None)
        return False
    return offline is not None or not clients or time.monotonic() - absent_since.setdefault(key, time.monotonic()) > ABSENT_S


def lock(name, mode, kernel, offline):
    own = f"{NODE} {mode} {kernel} {address}"
    with rbd.Image(images, name) as image:
        is_new = own not in [cookie for _owner, cookie in locks(image)]
        if is_new:
            image.lock_shared(own, "acp")
        present = locks(image)
        conflicts = [(owner, cookie) for owner, cookie in present
                     if not cookie.startswith(NODE) and (mode == "exclusive" or " shared " not in cookie)]
        cookies = [cookie for _owner, cookie in conflicts]
        if conflicts and not (all(len(cookie.split()) == 4 for cookie in cookies) and are_dead(image, conflicts, offline)):
            if is_new:
                image.unlock(own)
            return False
        for victim in {word for cookie in cookies for word in cookie.split()[2:]} - set(fenced() if cookies else []):
            fence(victim)
        if conflicts:
            # An OSD learns the blocklist from its clients too.
            client.wait_for_latest_osdmap()
        break_locks(image, conflicts + [held for held in present if held[1].startswith(NODE) and held[1] != own])
        return True


def break_locks(image, held):
    for owner, cookie in held:
        try:
            image.break_lock(owner, cookie)
        except rbd.ImageNotFound:
            pass


def unlock(name):
    try:
        with rbd.Image(images, name) as image:
            break_locks(image, [held for held in locks(image) if held[1].startswith(NODE)])
    except rbd.ImageNotFound:
        pass


def remove(name):
    try:
        rbd.RBD().remove(images, name)
    except rbd.ImageNotFound:
        pass
    except rbd.ImageBusy:
        raise Refusal(f"another client has it open: find that with `rbd status {SOURCE}/{name}`")


def connect():
    global client, images, address
    client = rados.Rados(rados_id="acp", conffile="", conf=SETTINGS)
    client.connect()
    images = client.open_ioctx(POOL)
    images.set_namespace(NAMESPACE)
    address = client.get_addrs().removeprefix("v2:").removeprefix("v1:")


for line in sys.stdin:
    function, *arguments = json.loads(line)
    try:
        if "address" not in globals():
            connect()
        answer = {"Ok": globals()[function](*arguments)}
    except rados.ObjectNotFound:
        answer = {"Err": f"Ceph has no pool or namespace {SOURCE}: create it, or see `ceph osd pool ls`"}
    except (rados.PermissionError, rados.PermissionDeniedError, rbd.PermissionError):
        answer = {"Err": f"Ceph refuses this node's key for {SOURCE}: compare it with `ceph auth get client.acp`"}
    except (rados.Error, rbd.Error) as error:
        answer = {"Err": f"Ceph has answered with {error}: check `ceph status`, the free space of Ceph, and the network"}
    except Refusal as refusal:
        answer = {"Err": str(refusal)}
    print(json.dumps(answer), flush=True)
